"""The image with `docker run`, with compose, and in a release."""

import json
import re

import yaml
from containers import Container, Image
from sandbox import HOST, ROOT, STATE, eventually, exclusively, output
from user import VERSION, Shell, blocks

CURL = "curl -s --retry 60 --retry-delay 1 --retry-all-errors --output body -d ttl=5m"


def acquire(shell, options):
    shell.run(f"{CURL} {options}")
    return json.loads((shell.directory / "body").read_text())


def test_the_containers_of_the_manual_grant_locks():
    trial, production = blocks("In a container", "docs/how-to/install.md")
    with exclusively("port-8080"), Shell("docker") as shell:
        shell.run(f"cd {ROOT}; {trial} &")
        assert acquire(shell, "http://127.0.0.1:8080/locks/demo")["fencing_token"] > 0
        assert "authentication is off" in shell.run("docker run redlockd", is_refused=True)
    with shell:
        shell.run(f"mkdir secrets; cp {STATE}/tls.* secrets; {production}")
        eventually("the container is healthy", Container.named("redlockd").is_healthy)
        request = "--oauth2-bearer $(cat shop.token) https://127.0.0.1:8443/locks/shop/1"
        granted = acquire(shell, request)
    with shell:
        shell.run(production[production.index("docker run --detach") :])
        assert acquire(shell, request)["holder"]["fencing_token"] == granted["fencing_token"]


def test_the_image_names_the_settings_of_a_file_that_it_overrides():
    with Shell("settings") as shell:
        shell.run("""mkdir etc; printf 'data_dir = "/data"\\nlisten = "0.0.0.0:81"' >etc/r.toml""")
        _, log = shell.start(f"docker run -v $PWD/etc:/mine redlockd:{VERSION} --config /mine/r.toml --insecure-no-auth")
        eventually("the gateway listens", lambda: "listening on http" in log.read_text())
        assert re.findall(r"has no effect, because (\w+)", log.read_text()) == ["REDLOCKD_LISTEN", "REDLOCKD_DATA_DIR"]


def test_compose_comes_up_and_keeps_a_lock_over_a_restart():
    responses = []
    for _ in range(2):
        with exclusively("port-8080"), Shell("compose") as shell:
            shell.run(f"cd {ROOT}; docker compose up --wait gateway init")
            responses.append(acquire(shell, "http://127.0.0.1:8080/locks/demo"))
    assert responses[1]["holder"]["fencing_token"] == responses[0]["fencing_token"]


def test_compose_gives_its_nodes_as_much_time_as_the_guide_for_production():
    guide = dict(re.findall(r"(REDLOCKD_\w+)=(\w+)", (ROOT / "docs/how-to/production.md").read_text()))
    services = yaml.safe_load((ROOT / "compose.yaml").read_text())["services"]
    for settings in guide, services["init"]["environment"], services["gateway"]["environment"]:
        assert settings["REDLOCKD_TRUST_PERSISTENCE"] == "true" and "REDLOCKD_NODE_TIMEOUT" not in settings


def test_the_image_has_the_version_and_both_address_families_by_default():
    config = Image.named(f"redlockd:{VERSION}").config
    assert config["Labels"]["org.opencontainers.image.version"] == VERSION
    assert "REDLOCKD_LISTEN=[::]:8080" in config["Env"]


def test_the_image_has_the_licences():
    shipped = Image.named(f"redlockd:{VERSION}").root / "usr/share/doc/redlockd"
    for name in "LICENSE-APACHE", "LICENSE-MIT", "LICENSE-THIRD-PARTY":
        assert (shipped / name).read_bytes() == (ROOT / name).read_bytes()


def test_the_chart_of_a_release_installs_the_image_of_that_release(release):
    jobs = yaml.safe_load((ROOT / ".github/workflows/release.yml").read_text())["jobs"]
    build, publish = ([step["run"] for step in jobs[job]["steps"] if "run" in step][-1] for job in ("image", "publish"))
    registry, version = f"{HOST}:5000", "9.0.0-rc.1+7"
    image = f"{registry}/owner/locks:9.0.0-rc.1_7"
    http = {"addr": registry, "tls": {"certificate": f"{STATE}/tls.crt", "key": f"{STATE}/tls.key"}}
    settings = {"version": "0.1", "storage": {"filesystem": {"rootdirectory": f"{STATE}/registry"}}, "http": http}
    (release.directory / "registry.yaml").write_text(yaml.dump(settings))
    release.start("docker-registry serve registry.yaml")
    release.variables |= {
        "GITHUB_REF_NAME": f"v{version}",
        "GITHUB_SERVER_URL": "https://example.com",
        "GITHUB_REPOSITORY": "Owner/Locks",
        "REGISTRY": registry,
    }
    release.run(f"{ROOT}/{build}; (cd image; sha256sum --check SHA256SUMS); mkdir -p built/other; mv image built")
    # An empty image stands in for that of the other runner.
    release.run("""other=$(buildah from scratch); buildah config --arch s390x "$other"
        buildah commit --format docker "$other" docker-archive:built/other/image-other.tar; gzip built/other/*""")
    release.run(f"{ROOT}/{publish}")

    manifests = json.loads(output("buildah", "manifest", "inspect", image))["manifests"]
    assert len({manifest["platform"]["architecture"] for manifest in manifests}) == 2
    release.run(f"buildah pull {image}; kind load docker-image {image}")
    labels = Image.named(image).config["Labels"]
    expected = ["https://example.com/Owner/Locks", version, output("git", "-C", ROOT, "rev-parse", "HEAD")]
    assert [labels[f"org.opencontainers.image.{name}"] for name in ("source", "version", "revision")] == expected

    # The user has no clone, and follows the README of the published chart.
    (release.directory / "helm").unlink()
    release.run(f"helm show readme oci://{registry}/owner/locks/charts/redlockd --version {version} >README.md")
    readme = str(release.directory / "README.md")
    release.run("\n".join(blocks("Download it", readme) + blocks("Install it", readme)))
    assert {pod["spec"]["containers"][0]["image"] for pod in release.pods("gateway")} == {image}
    # Containers share one network device, and another test runs the same pod.
    release.run(blocks("Take a lock from a pod", readme)[0].replace("4040", "4041"))
    trial = blocks("Try it", readme)[0].split("\nhelm test")[0]
    assert image in release.run(f"{trial} --dry-run=client")
