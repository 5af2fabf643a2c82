"""Gateways for tests: one in memory, and the real program.

The real one is the file in TEST_REDLOCKD, or else the newest `redlockd` of this checkout, or the one in PATH. Without
it, its tests are skipped.
"""

from __future__ import annotations

import os
import pathlib
import random
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import suppress

import pytest

import redlockd
from redlockd.testing import FakeGateway

TARGET = pathlib.Path(__file__).parents[3] / "target"
FORCE_ANY = "force=true&fencing_token=9007199254740991&exact=false"  # No holder has a greater token.
PATCHES = [
    "from gevent import monkey; monkey.patch_all()",
    "import warnings; warnings.simplefilter('ignore'); import eventlet; eventlet.monkey_patch()",
]


def find_program() -> str | None:
    built = [path for profile in ("release", "debug") if (path := TARGET / profile / "redlockd").exists()]
    built.sort(key=os.path.getmtime, reverse=True)
    return os.environ.get("TEST_REDLOCKD") or (str(built[0]) if built else shutil.which("redlockd"))


def environment(**variables: str) -> dict[str, str]:
    """Returns the environment for a program that uses the client under test."""
    return {**os.environ, "PYTHONPATH": str(pathlib.Path(redlockd.__file__).parents[1]), **variables}


def run_program(source: str, server: str, **variables: str) -> str:
    """Runs a program that must succeed without a word on stderr, and returns what it prints."""
    env = environment(REDLOCKD_SERVER=server, **variables)
    program = subprocess.run([sys.executable, "-c", source], env=env, capture_output=True, text=True, timeout=40)
    assert (program.returncode, program.stderr) == (0, "")
    return program.stdout.strip()


def free_port() -> int:
    """Returns a port that no other test gets until this process ends. See "Ports" in tests/README.md."""
    for port in random.sample(range(30_000, 32_700), 100):
        with suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as claim, socket.socket() as probe:
            claim.bind(("127.0.0.1", port))
            probe.bind(("127.0.0.1", port))
            claim.detach()
            return port
    raise OSError("no port is free")


class RealGateway:
    """A gateway process that a test can kill, freeze and start again."""

    def __init__(self, *options: str) -> None:
        program = find_program()
        if program is None:
            pytest.skip("there is no redlockd program; name it in TEST_REDLOCKD")
        self.program = program
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self._command = [program, "--listen", f"127.0.0.1:{self.port}", "--drain-delay", "0s", *options]
        self.start()

    def start(self) -> None:
        self.process = subprocess.Popen(self._command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.wait_until_open()

    def wait_until_open(self) -> None:
        for _ in range(200):
            assert self.process.poll() is None, "the gateway does not start"
            with suppress(OSError), socket.create_connection(("127.0.0.1", self.port), 0.2):
                return
            time.sleep(0.05)
        pytest.fail("the gateway does not open its port")

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def freeze(self) -> None:
        self.process.send_signal(signal.SIGSTOP)

    def thaw(self) -> None:
        self.process.send_signal(signal.SIGCONT)

    def take(self, *keys: str, reason: str = "a test has taken it") -> None:
        for key in keys:
            self.curl("DELETE", f"/locks/{key}?{FORCE_ANY}&reason={reason.replace(' ', '+')}")

    def curl(self, method: str, target: str) -> None:
        import urllib.request

        with urllib.request.urlopen(urllib.request.Request(self.url + target, method=method), timeout=20) as answer:
            assert answer.status == 200

    def held(self) -> list[str]:
        return [lock.key for lock in redlockd.Client(self.url).list()]


@pytest.fixture
def fake() -> Iterator[FakeGateway]:
    with FakeGateway() as gateway:
        yield gateway


@pytest.fixture(scope="session")
def shared_gateway(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealGateway]:
    gateway = RealGateway("--data-dir", str(tmp_path_factory.mktemp("gateway")))
    yield gateway
    gateway.kill()


@pytest.fixture(params=["http", "https"])
def address(request: pytest.FixtureRequest, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """The URL of a new gateway, with and without TLS. This process and its children trust the certificate."""
    from test_security import make_certificates

    options = [f"--data-dir={tmp_path}/data"]
    if request.param == "https":
        make_certificates(tmp_path)
        options += f"--tls-cert-file={tmp_path}/gateway.pem", f"--tls-key-file={tmp_path}/gateway.key"
        monkeypatch.setenv("SSL_CERT_FILE", f"{tmp_path}/ca.pem")
    gateway = RealGateway(*options)
    yield gateway.url.replace("http", request.param)
    gateway.kill()


@pytest.fixture(params=["in memory", "real"])
def gateway(request: pytest.FixtureRequest) -> FakeGateway | RealGateway:
    """Each test with this fixture runs with both, so that the gateway in memory behaves as the real one."""
    name = "fake" if request.param == "in memory" else "shared_gateway"
    chosen: FakeGateway | RealGateway = request.getfixturevalue(name)
    return chosen


@pytest.fixture
def locks(gateway: FakeGateway | RealGateway) -> redlockd.Client:
    return redlockd.Client(gateway.url if isinstance(gateway, RealGateway) else None)
