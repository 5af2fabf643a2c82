"""Plays the commands of Docker that the manual and the workflows use. buildah builds and stores the images."""

import argparse
import hashlib
import json
import os
import signal
import subprocess
import sys
import tempfile
import uuid
from graphlib import TopologicalSorter
from pathlib import Path

from containers import Container, Image
from network import forward, new_address, write_hosts
from sandbox import STATE, Json, eventually, exclusively, output


def build(context: str, arguments: list[str]) -> str:
    """Returns the id of the image. Like Docker, it does not build the same image twice."""
    context = os.path.realpath(context)
    built = STATE / hashlib.sha256(repr((context, arguments)).encode()).hexdigest()
    tools = ["/etc/alternatives", *(f"/usr/{name}" for name in ("bin", "include", "lib", "lib64", "libexec"))]
    borrowed = {path: path for path in tools if os.path.exists(path)} | {
        "/rust": output("rustc", "--print", "sysroot"),
        "/cargo/registry": os.environ.get("CARGO_HOME", f"{Path.home()}/.cargo") + "/registry",
        "/program": f"{STATE}/program",
    }
    options = [f"--volume={source}:{target}:ro" for target, source in borrowed.items()]
    options += [f"--build-arg={argument}" for argument in arguments]
    with exclusively("build"):
        if not built.exists():
            command = ["buildah", "build", "--quiet", "--pull-never", "--format=docker", f"--iidfile={built}"]
            subprocess.run([*command, *options, context], env=os.environ | {"TMPDIR": str(STATE)}, check=True)
    return built.read_text().removeprefix("sha256:")


def mounts(image: Image, volumes: dict[str, str]) -> dict[str, Path]:
    """Returns the source of each mount point. A new volume is a copy of the image's directory, with its owner."""
    anonymous = {target: uuid.uuid4().hex for target in image.config["Volumes"] or {}}
    sources = {target: STATE / "volumes" / source for target, source in (anonymous | volumes).items()}
    for target, source in sources.items():
        if not source.exists():
            output("cp", "--archive", f"{image.root}{target}", source)
    return sources


def publish(container: Container, published: int, port: int) -> None:
    """Forwards a port in a child process, which joins the containers in the caller's process group."""
    if os.fork() == 0:
        os.closerange(0, 3)
        forward(("127.0.0.1", published), lambda: (container.address, port))


def run(options: argparse.Namespace) -> int:
    image = Image.named(options.image)
    volumes = {target: source for source, target, *_ in (volume.split(":") for volume in options.volume)}
    variables = dict(pair.split("=", 1) for pair in options.env)
    container = Container(image, "bridge", new_address(), variables, mounts(image, volumes), options.user)
    container.register(options.name)
    for ports in options.publish:
        publish(container, *map(int, ports.split(":")[-2:]))
    process = container.start(image.command(None, options.arguments))
    (STATE / f"{options.name}.pid").write_text(str(process.pid))
    return 0 if options.detach else process.wait()


class Compose:
    """Plays `docker compose up --wait` for the services that Compose itself has read from the file."""

    def __init__(self, wanted: list[str]) -> None:
        self.services = json.loads(output("docker-compose", "config", "--format=json", *wanted))["services"]
        self.addresses = {name: new_address() for name in self.services}
        self.started: dict[str, tuple[Container, subprocess.Popen[bytes]]] = {}

    def up(self) -> None:
        write_hosts("compose", self.addresses)
        needs = {name: service.get("depends_on", {}) for name, service in self.services.items()}
        completed = set()
        for name in TopologicalSorter(needs).static_order():
            for other, need in needs[name].items():
                if need["condition"] == "service_completed_successfully":
                    assert self.started[other][1].wait() == 0, f"{other} failed"
                    completed.add(other)
                elif need["condition"] == "service_healthy":
                    self.wait_until_healthy(other)
            self.start(name, self.services[name])
        for name in self.services.keys() - completed:
            self.wait_until_healthy(name)

    def start(self, name: str, service: Json) -> None:
        source = service.get("build")
        built = source and build(source["context"], list(map("=".join, source["args"].items())))
        image = Image.named(built or service["image"])
        volumes = mounts(image, {volume["target"]: volume["source"] for volume in service.get("volumes", [])})
        container = Container(image, "compose", self.addresses[name], service.get("environment", {}), volumes)
        for port in service.get("ports", []):
            publish(container, int(port["published"]), port["target"])
        self.started[name] = container, container.start(image.command(service["entrypoint"], service["command"]))

    def wait_until_healthy(self, name: str) -> None:
        container, process = self.started[name]
        check = self.services[name].get("healthcheck")

        def is_healthy() -> bool:
            assert process.poll() is None, f"{name} has exited"
            return container.succeeds(check["test"][1:]) if check else container.is_healthy()

        eventually(f"{name} is healthy", is_healthy)


def main() -> None:
    parser = argparse.ArgumentParser()
    match sys.argv[1:]:
        case ["build", *words, context]:
            parser.add_argument("--tag", "-t")
            parser.add_argument("--build-arg", action="append", default=[])
            options = parser.parse_args(words)
            output("buildah", "tag", build(context, options.build_arg), options.tag)
        case ["run", *words]:
            for name in ("--rm", "--detach"):
                parser.add_argument(name, action="store_true")
            for name in ("--name", "--user", "--restart", "--stop-timeout", "image"):
                parser.add_argument(name)
            for name in ("env", "publish", "volume"):
                parser.add_argument(f"--{name}", f"-{name[0]}", action="append", default=[])
            parser.add_argument("arguments", nargs=argparse.REMAINDER)
            sys.exit(run(parser.parse_args(words)))
        case ["exec", name, *command]:
            sys.exit(Container.named(name).start(command).wait())
        case ["rm", "--force", "--volumes", name]:
            os.kill(int((STATE / f"{name}.pid").read_text()), signal.SIGKILL)
        case ["save", image]:
            with tempfile.NamedTemporaryFile() as archive:
                output("buildah", "push", "--quiet", image, f"docker-archive:{archive.name}:{image}")
                sys.stdout.buffer.write(archive.read())
        case ["compose", "up", "--wait", *services]:
            Compose(services).up()
        case words:
            sys.exit(f"docker {words} is not played")


if __name__ == "__main__":
    main()
