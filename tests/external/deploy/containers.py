"""Plays a container runtime: a container is a process with the files, variables, entrypoint and user of its image."""

import json
import pickle
import re
import subprocess
import tempfile
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO

from sandbox import STATE, Json, exclusively, output


@dataclass
class Image:
    root: Path
    config: Json

    @staticmethod
    def named(name: str) -> "Image":
        """Unpacks an image that buildah has."""
        with exclusively("images"):
            container = output("buildah", "from", "--pull-never", name)
            config = json.loads(output("buildah", "inspect", container))["Docker"]["config"]
            return Image(Path(output("buildah", "mount", container)), config)

    def command(self, entrypoint: list[str] | None, arguments: list[str] | None) -> list[str]:
        if entrypoint:
            return entrypoint + (arguments or [])
        return (self.config.get("Entrypoint") or []) + (arguments or self.config.get("Cmd") or [])


@dataclass
class Container:
    image: Image
    network: str
    address: str
    variables: dict[str, str]
    # The source of each mount point.
    mounts: dict[str, Path]
    user: str | None = None
    is_read_only: bool = False
    root: Path = field(init=False)

    def __post_init__(self) -> None:
        """Mounts the files. They stay until the sandbox ends."""
        directory = Path(tempfile.mkdtemp(dir=STATE))
        self.root, upper, work = directory / "root", directory / "upper", directory / "work"
        # Stand-in images borrow their programs from this machine.
        borrowed = (self.image.config["Labels"] or {}).get("borrows", "").split()
        read_only = {path: Path(path) for path in borrowed} | {"/dns": STATE / "dns"}
        writable = {"/dev": Path("/dev"), "/proc": Path("/proc")} | self.mounts
        for path in (self.root, work, *(upper / name[1:] for name in ("/etc", *read_only, *writable))):
            path.mkdir(parents=True, exist_ok=True)
        (upper / "etc/hosts").symlink_to(f"/dns/{self.network}")
        access = "ro" if self.is_read_only else "rw"
        table = [f"none {self.root} overlay {access},lowerdir={self.image.root},upperdir={upper},workdir={work}"]
        table += [f"{source} {self.root}{target} none bind,ro" for target, source in read_only.items()]
        table += [f"{source} {self.root}{target} none bind" for target, source in writable.items()]
        (directory / "fstab").write_text("\n".join(table) + "\n")
        output("mount", "--no-mtab", "--all", "--fstab", directory / "fstab")

    def start(self, command: list[str], log: IO[str] | int | None = None) -> "subprocess.Popen[bytes]":
        config = self.image.config
        variables = dict(pair.split("=", 1) for pair in config["Env"]) | self.variables
        # All containers share one network device, so each listens only on its own address.
        variables = {name: re.sub(r"^\[::\]:", f"{self.address}:", value) for name, value in variables.items()}
        user, _, group = (self.user or config["User"] or "0").partition(":")
        enter = ["/usr/bin/unshare", f"--root={self.root}", f"--wd={config['WorkingDir'] or '/'}"]
        return subprocess.Popen(
            [*enter, f"--setuid={user}", f"--setgid={group or 0}", *command],
            env=variables | {"CONTAINER_ADDRESS": self.address},
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
        )

    def succeeds(self, command: list[str]) -> bool:
        return self.start(command, subprocess.DEVNULL).wait() == 0

    def is_healthy(self) -> bool:
        """Runs the health check of the image."""
        return self.succeeds(self.image.config["Healthcheck"]["Test"][1:])

    def register(self, name: str) -> None:
        """Lets other processes find the container."""
        (STATE / f"{name}.container").write_bytes(pickle.dumps(self))

    @staticmethod
    def named(name: str) -> "Container":
        container: Container = pickle.loads((STATE / f"{name}.container").read_bytes())
        return container
