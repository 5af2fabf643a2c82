#!/usr/bin/env python3
"""Tests the licences, versions and architectures of the packages, and the servers of the training step.

    tests/external/packages/formats.py PROGRAM

Only the training step runs PROGRAM. The packages contain a small stand-in, which is quick to pack. Replaces target/packages.
"""

import base64
import http.server
import json
import os
import platform
import shutil
import subprocess
import sys
import tarfile
import tempfile
import threading
import unittest
import unittest.mock
import zipfile
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[3]
LICENSES = ("LICENSE-APACHE", "LICENSE-MIT", "LICENSE-THIRD-PARTY")
MACHINES = {"x86_64": 62, "aarch64": 183}
PROGRAM = Path(sys.argv.pop(1)).resolve()
sys.path.insert(0, str(ROOT / "bench"))
from servers import Servers


def run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


class Registry(http.server.HTTPServer):
    """An npm registry for one package. It refuses a version that it already has."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Requests)
        self.package: dict[str, Any] = {"name": "redlockd-server", "versions": {}, "dist-tags": {}}
        self.files: dict[str, bytes] = {}


class Requests(http.server.BaseHTTPRequestHandler):
    server: Registry

    def log_message(self, *_: Any) -> None:
        pass

    def respond(self, status: int, body: bytes = b"{}") -> None:
        self.send_response(status)
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self) -> None:
        files = {"redlockd-server": json.dumps(self.server.package).encode(), **self.server.files}
        body = files.get(self.path.split("/")[-1])
        self.respond(200 if body else 404, body or b"{}")

    def do_PUT(self) -> None:
        sent = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if sent["versions"].keys() & self.server.package["versions"].keys():
            return self.respond(403)
        for field in ("versions", "dist-tags"):
            self.server.package[field].update(sent[field])
        self.server.files.update({name: base64.b64decode(file["data"]) for name, file in sent["_attachments"].items()})
        return self.respond(200)


class Packages(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def stand_in(self, version: str) -> Path:
        """Compiles a program that prints its version."""
        source, program = self.folder / "main.c", self.folder / "redlockd"
        source.write_text(f'#include <stdio.h>\nint main(void) {{ puts("redlockd {version}"); }}\n')
        run("cc", "-o", program, source)
        return program

    def pack(self, version: str, machine: str = platform.machine()) -> list[Path]:
        """Returns the wheel, the npm package and the npm launcher."""
        program = self.stand_in(version)
        content = bytearray(program.read_bytes())
        content[18] = MACHINES[machine]
        program.write_bytes(content)
        return [Path(line) for line in run(ROOT / "packaging/registries.py", program, version, self.folder).splitlines()]

    def test_the_wheel_and_the_npm_packages_contain_the_licences(self) -> None:
        wheel, *npm_packages = self.pack("1.2.3")
        info = zipfile.Path(wheel, "redlockd_server-1.2.3.dist-info/")
        for name in LICENSES:
            self.assertEqual((info / "licenses" / name).read_text(), (ROOT / name).read_text())
            self.assertIn(f"\nLicense-File: {name}\n", (info / "METADATA").read_text())
            for package in npm_packages:
                with tarfile.open(package) as archive:
                    self.assertEqual(archive.getmember(f"package/{name}").size, (ROOT / name).stat().st_size)

    def test_only_the_npm_launcher_requires_the_same_node_as_the_client(self) -> None:
        client = json.loads((ROOT / "clients/typescript/package.json").read_text())
        for package in self.pack("1.2.3")[1:]:
            engines = json.loads(run("tar", "-xOf", package, "package/package.json")).get("engines")
            self.assertEqual(engines, client["engines"] if "npm-launcher" in str(package) else None)

    def test_a_wheel_spells_its_version_as_python_does(self) -> None:
        for version, expected in [
            ("1.2.3", "1.2.3"),
            ("1.2.3-rc.1", "1.2.3rc1"),
            ("1.2.3-alpha", "1.2.3a0"),
            ("1.2.3-Beta2+a-07", "1.2.3b2+a.7"),
            ("1.2.3-dev.4", "1.2.3.dev4"),
            ("1.2.3-1", "1.2.3.dev0+1"),
            ("1.2.3-nightly.4", "1.2.3.dev0+nightly.4"),
        ]:
            self.assertEqual(self.pack(version)[0].name.split("-")[1], expected)

    def test_a_pre_release_installs_and_sorts_before_its_release(self) -> None:
        release = run("sed", "-n", "s/^## //p", ROOT / "CHANGELOG.md").split()[0].partition("-")[0]
        run(ROOT / "packaging/build", self.stand_in(f"{release}-rc.1"))
        (deb,), (rpm,), (wheel,) = (ROOT.glob(f"target/packages/*.{kind}") for kind in ("deb", "rpm", "whl"))
        run("dpkg", "--compare-versions", run("dpkg-deb", "--field", deb, "Version"), "lt", release)
        self.assertEqual(run("rpm", "--query", "--queryformat", "%{VERSION}", "--package", rpm), f"{release}~rc.1")
        self.assertNotIn("~", (ROOT / "target/packages/SHA256SUMS").read_text())
        run("pip", "install", "--quiet", "--root-user-action=ignore", "--no-index", "--target", self.folder / "pip", wheel)
        self.assertEqual(run(self.folder / "pip/bin/redlockd-server"), f"redlockd {release}-rc.1")

    def test_one_npm_file_installs_alone_and_over_an_older_version(self) -> None:
        for version in ("1.2.2", "1.2.3"):
            package = self.pack(version)[1]
            self.assertEqual(list(self.folder.glob(f"redlockd-server-{version}*.tgz")), [package])
            run("npm", "install", "--global", "--offline", "--cache", self.folder / "cache", "--prefix", self.folder / "npm", package)
            self.assertEqual(run(self.folder / "npm/bin/redlockd"), f"redlockd {version}")

    def test_two_architectures_are_published_side_by_side(self) -> None:
        registry = self.enterContext(Registry())
        threading.Thread(target=registry.serve_forever, args=(0.05,), daemon=True).start()
        self.addCleanup(registry.shutdown)
        address = f"//127.0.0.1:{registry.server_port}/"
        npm = ["npm", f"--registry=http:{address}", f"--{address}:_authToken=test", f"--cache={self.folder}/cache"]
        npm += ["--noproxy=127.0.0.1", "--no-audit", "--no-update-notifier", "--prefer-online", "--loglevel=error"]
        for version, wanted, tag in [("1.2.3-rc.1", "^1.2.3-beta", "next"), ("1.2.3", "latest", "latest")]:
            (_, x64, launcher), (_, arm64, _) = (self.pack(version, machine) for machine in MACHINES)
            for package in (x64, arm64, launcher):
                run(*npm, "publish", package)
            self.assertEqual(registry.package["dist-tags"][tag], version)
            prefix = self.folder / tag
            run(*npm, "install", "--global", "--prefix", prefix, f"redlockd-server@{wanted}")
            self.assertEqual(run(prefix / "bin/redlockd-server"), f"redlockd {version}")
            (installed,) = prefix.glob("lib/node_modules/redlockd-server/node_modules/redlockd-server-*")
        shutil.rmtree(installed)
        self.assertIn("optional dependencies", subprocess.run(prefix / "bin/redlockd", capture_output=True, text=True, check=False).stderr)

    def test_training_starts_where_redis_distrusts_the_kernel(self) -> None:
        redis = self.folder / "redis-server"
        redis.write_text(f'#!/bin/sh\ncase "$*" in *"--ignore-warnings ARM64-COW-BUG"*) exec {shutil.which("redis-server")} "$@";; esac\nexit 1\n')
        redis.chmod(0o755)
        with unittest.mock.patch.dict(os.environ, PATH=f"{self.folder}:{os.environ['PATH']}"), Servers(self.folder) as servers:
            servers.start_redlockd(PROGRAM, 1)


if __name__ == "__main__":
    unittest.main()
