"""The chart as a part of a platform."""

import json
import re

import yaml
from user import blocks

PARENT = {"apiVersion": "v2", "name": "parent", "version": "1.0.0"}
VALUES = {
    "enabled": True,
    "valkey": {"enabled": True},
    "auth": {"insecureNoAuth": True},
    "reconfigure": {"enabled": True},
    "service": {"type": "LoadBalancer", "appProtocol": "https", "nodePort": 30080, "loadBalancerSourceRanges": ["192.0.2.0/24"]},
    "podAnnotations": {"mesh": "on"},
    "jobPodAnnotations": {"mesh": "off"},
    "extraObjects": [
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "{{ .Release.Name }}-object"}},
        "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: {{ .Release.Name }}-string",
    ],
}


def test_the_api_server_accepts_a_subchart_with_a_version_from_flux(release):
    version = "1.2.3+" + "4fda46fd" * 8
    release.run(f"helm package helm --version {version} --app-version {version} --destination parent/charts")
    dependency = {"name": "redlockd", "version": version, "condition": "redlockd.enabled"}
    (release.directory / "parent/Chart.yaml").write_text(yaml.dump(PARENT | {"dependencies": [dependency]}))
    (release.directory / "parent/values.yaml").write_text(yaml.dump({"redlockd": VALUES}))
    assert release.run("helm template r parent --set redlockd.enabled=false").strip() == ""

    applied = release.run("helm template r parent | kubectl apply --dry-run=server --output json --filename -")
    objects = {(one["kind"], one["metadata"]["name"]): one for one in json.loads(applied)["items"]}
    assert {("ConfigMap", "r-object"), ("ConfigMap", "r-string")} <= objects.keys()
    service = objects["Service", "r-redlockd"]["spec"]
    assert (service["ports"][0]["nodePort"], service["loadBalancerSourceRanges"]) == (30080, ["192.0.2.0/24"])
    assert service["ports"][0]["appProtocol"] == "https"
    pods = {kind: one["spec"].get("template", one) for (kind, _), one in objects.items() if "spec" in one}
    assert [pods[kind]["metadata"]["annotations"]["mesh"] for kind in ("Deployment", "Job", "Pod")] == ["on", "off", "off"]


def test_cert_manager_is_asked_for_the_secret_and_the_names_of_the_production_setup(release):
    release.run(*blocks("Use cert-manager"))
    objects = json.loads(release.run("kubectl get issuers,certificates --output json"))["items"]
    issuers = {one["metadata"]["name"]: one["spec"] for one in objects if one["kind"] == "Issuer"}
    by_secret = {one["spec"]["secretName"]: one["spec"] for one in objects if one["kind"] == "Certificate"}
    rendered = release.run("helm template redlockd helm --values helm/values-production.yaml")
    (certificate,) = (spec for secret, spec in by_secret.items() if f'secretName: "{secret}"' in rendered)
    assert {f"*.{domain}" for domain in re.findall(r"@[\w-]+\.([\w.-]+):6379", rendered)} == set(certificate["dnsNames"])
    ca = by_secret[issuers[certificate["issuerRef"]["name"]]["ca"]["secretName"]]
    assert ca["isCA"] and "selfSigned" in issuers[ca["issuerRef"]["name"]]
