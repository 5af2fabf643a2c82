#!/usr/bin/env python3
"""Packs the program for PyPI and npm, so that it can be used without a compiler.

packaging/registries.py PROGRAM VERSION DIRECTORY writes a wheel and a .tgz into DIRECTORY. Both contain the commands `redlockd` and
`redlockd-server`, which is the name of the packages. So `uvx redlockd-server` and `npx redlockd-server` start a gateway.

It also writes the npm launcher, which is the same for all architectures. From a registry, it installs the .tgz of its machine.
"""

import base64
import hashlib
import io
import json
import re
import sys
import tarfile
import zipfile
from collections.abc import Mapping
from pathlib import Path

NAME = "redlockd-server"
SUMMARY = "Lock server for anything that speaks HTTP"
README = """# redlockd

A lock server for anything that speaks HTTP. This package contains the program.

    redlockd &
    curl -s --fail-with-body -d ttl=1m http://127.0.0.1:8080/locks/backup

http://127.0.0.1:8080 shows the locks, and http://127.0.0.1:8080/docs explains how to use them.
"""
# The command with the name of the package.
STARTER = '#!/bin/sh\nexec "$(dirname "$(readlink -f "$0")")/redlockd" "$@"\n'
# The command of the npm launcher. Node.js only finds the program, which then gets the process id and all signals.
LAUNCHER = """#!/bin/sh
find='require("module").createRequire(process.argv[1]).resolve(`redlockd-server-linux-${process.arch}/redlockd`)'
program=$(node --print "$find" "$(readlink -f "$0")" 2>/dev/null </dev/null) || {
    echo 'redlockd: the program for this machine is not installed; install redlockd-server with its optional dependencies' >&2
    exit 127
}
exec "$program" "$@"
"""
LICENSES = {name: (Path(__file__).resolve().parents[1] / name).read_bytes() for name in ("LICENSE-APACHE", "LICENSE-MIT", "LICENSE-THIRD-PARTY")}
# The names of the architectures in a wheel and in npm, by their number in an ELF header.
ARCHITECTURES = {62: ("x86_64", "x64"), 183: ("aarch64", "arm64")}
PHASES = {"a": "a", "alpha": "a", "b": "b", "beta": "b", "c": "rc", "pre": "rc", "preview": "rc", "rc": "rc", "dev": ".dev"}


def architecture(program: bytes) -> tuple[str, str]:
    """Returns the program's entry of ARCHITECTURES."""
    names = ARCHITECTURES.get(int.from_bytes(program[18:20], "little"))
    if not program.startswith(b"\x7fELF") or names is None:
        sys.exit("the program must be built for Linux on x86_64 or aarch64")
    return names


def split_version(version: str) -> tuple[str, str, str]:
    """Returns the release, the pre-release and the build of a semantic version. The last two may be empty."""
    parts = re.fullmatch(r"(\d+\.\d+\.\d+)(?:-([0-9A-Za-z.-]+))?(?:\+([0-9A-Za-z.-]+))?", version)
    if parts is None:
        sys.exit(f"{version} is not a semantic version, such as 1.2.3 or 1.2.3-rc.1")
    return parts[1], parts[2] or "", parts[3] or ""


def python_version(version: str) -> str:
    """Returns the version as PEP 440 spells it: 1.2.3-rc.1 is 1.2.3rc1.

    A pre-release that Python has no word for still sorts before its release: 1.2.3-nightly.4 is 1.2.3.dev0+nightly.4.
    """
    release, pre_release, local = split_version(version.lower())
    known = re.fullmatch(rf"({'|'.join(PHASES)})[.-]?(\d*)", pre_release)
    if known:
        release += f"{PHASES[known[1]]}{int(known[2] or 0)}"
    elif pre_release:
        release, local = f"{release}.dev0", f"{pre_release}.{local}"
    local = ".".join(str(int(word)) if word.isdigit() else word for word in re.findall(r"[0-9a-z]+", local))
    return f"{release}+{local}" if local else release


def npm_platform_version(version: str, cpu: str) -> str:
    """Returns the version of the npm package for one architecture: 1.2.3-linux-x64.

    All packages have one name, because npm refuses a global upgrade to a package that has the same commands under another name.
    This version sorts before the launcher's, so that a range selects the launcher. For a pre-release, the 0 ensures that.
    """
    release, pre_release, _ = split_version(version)
    return f"{release}-0.linux-{cpu}.{pre_release}" if pre_release else f"{release}-linux-{cpu}"


def oldest_glibc(program: bytes) -> tuple[int, int]:
    """Returns the version of glibc that the program needs."""
    versions = re.findall(rb"GLIBC_(\d+)\.(\d+)", program)
    return max((int(major), int(minor)) for major, minor in versions)


def write_wheel(program: bytes, version: str, directory: Path) -> Path:
    major, minor = oldest_glibc(program)
    tag = f"py3-none-manylinux_{major}_{minor}_{architecture(program)[0]}"
    version = python_version(version)
    name = NAME.replace("-", "_")
    scripts, info = f"{name}-{version}.data/scripts", f"{name}-{version}.dist-info"
    metadata = f"Metadata-Version: 2.4\nName: {NAME}\nVersion: {version}\nSummary: {SUMMARY}\n"
    metadata += "".join(f"License-File: {file}\n" for file in LICENSES)
    metadata += f"License-Expression: MIT OR Apache-2.0\nDescription-Content-Type: text/markdown\n\n{README}"
    files: dict[str, bytes] = {
        f"{scripts}/redlockd": program,
        f"{scripts}/{NAME}": STARTER.encode(),
        f"{info}/METADATA": metadata.encode(),
        f"{info}/WHEEL": f"Wheel-Version: 1.0\nGenerator: redlockd\nRoot-Is-Purelib: false\nTag: {tag}\n".encode(),
        **{f"{info}/licenses/{file}": text for file, text in LICENSES.items()},
    }
    record = ""
    for path, content in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
        record += f"{path},sha256={digest},{len(content)}\n"
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()
    wheel = directory / f"{name}-{version}-{tag}.whl"
    with zipfile.ZipFile(wheel, "w", zipfile.ZIP_DEFLATED) as archive:
        for path, content in files.items():
            entry = zipfile.ZipInfo(path)
            entry.external_attr = (0o100755 if path.startswith(scripts) else 0o100644) << 16
            archive.writestr(entry, content, zipfile.ZIP_DEFLATED)
    return wheel


def write_npm_package(program: bytes, version: str, directory: Path) -> Path:
    cpu = architecture(program)[1]
    # With a tag of its own, publishing it does not move `latest`.
    fields = {"version": npm_platform_version(version, cpu), "cpu": [cpu], "publishConfig": {"tag": f"linux-{cpu}"}}
    return write_tgz(directory / f"{NAME}-{version}-linux-{cpu}.tgz", program, fields)


def write_npm_launcher(version: str, directory: Path) -> Path:
    cpus = [cpu for _, cpu in ARCHITECTURES.values()]
    fields: dict[str, object] = {
        "version": version.partition("+")[0],
        "cpu": cpus,
        "optionalDependencies": {f"{NAME}-linux-{cpu}": f"npm:{NAME}@{npm_platform_version(version, cpu)}" for cpu in cpus},
    }
    if split_version(version)[1]:
        fields["publishConfig"] = {"tag": "next"}
    # The documented `npm install redlockd-server-*.tgz` must not match this file.
    # Only the launcher runs on Node.js. npm would silently leave out an optional package with this field.
    engines = {"engines": {"node": ">=26"}}
    return write_tgz(directory / f"npm-launcher-{NAME}-{version}.tgz", LAUNCHER.encode(), {**fields, **engines})


def write_tgz(path: Path, program: bytes, fields: Mapping[str, object]) -> Path:
    """Writes an npm package with one command, and with further fields in its package.json."""
    package = {
        "name": NAME,
        **fields,
        "description": SUMMARY,
        "license": "MIT OR Apache-2.0",
        "bin": {"redlockd": "redlockd", NAME: "redlockd"},
        "os": ["linux"],
        "libc": ["glibc"],
    }
    with tarfile.open(path, "w:gz") as archive:
        files = [("redlockd", program, 0o755), ("package.json", json.dumps(package, indent=2).encode(), 0o644), ("README.md", README.encode(), 0o644)]
        files += [(name, text, 0o644) for name, text in LICENSES.items()]
        for name, content, mode in files:
            entry = tarfile.TarInfo(f"package/{name}")
            entry.size, entry.mode = len(content), mode
            archive.addfile(entry, io.BytesIO(content))
    return path


def main() -> None:
    program, version, directory = Path(sys.argv[1]).read_bytes(), sys.argv[2], Path(sys.argv[3])
    print(write_wheel(program, version, directory))
    print(write_npm_package(program, version, directory))
    print(write_npm_launcher(version, directory))


if __name__ == "__main__":
    main()
