"""Runs the recipe "Inside a service" of docs/how-to/leader-election.md under gunicorn."""

from __future__ import annotations

import pathlib
import signal
import socket
import subprocess
import sys
from contextlib import closing
from http.client import HTTPConnection

from conftest import RealGateway, environment
from test_queue_recipe import wait_until

import redlockd

PAGE = pathlib.Path(__file__).parents[3] / "docs/how-to/leader-election.md"
APPLICATION = """
import os

def app(environ, start_response):
    start_response("200 OK", [])
    return [b"ok"]

def tick(fence):
    with open("ticks", "a") as ticks:
        print(os.getpid(), fence, file=ticks)
    raise ValueError("a tick that fails does not end the turn")
"""


def test_one_worker_leads_through_a_late_start_recycling_and_a_reload(tmp_path: pathlib.Path) -> None:
    printed = PAGE.read_text(encoding="utf-8").split("```python")[1].split("```")[0]
    assert "ttl=10," in printed
    # No lease of this length expires during the test, so each leader has to release its own.
    (tmp_path / "gunicorn.conf.py").write_text(printed.replace("ttl=10,", "ttl=300,"))
    (tmp_path / "myapp.py").write_text(APPLICATION)
    ticks, log = tmp_path / "ticks", tmp_path / "log"
    ticks.touch()
    gateway = RealGateway(f"--data-dir={tmp_path}/data")
    gateway.kill()

    def turns() -> list[tuple[int, ...]]:
        """Returns the process and the fencing token of each tick."""
        return [tuple(map(int, line.split())) for line in ticks.read_text().split("\n")[:-1]]

    def request() -> bool:
        with closing(HTTPConnection("127.0.0.1", listener.getsockname()[1], timeout=30)) as connection:
            connection.request("GET", "/")
            return connection.getresponse().read() == b"ok"

    with socket.create_server(("127.0.0.1", 0)) as listener, log.open("w") as errors:
        options = ["--preload", "--workers=2", "--max-requests=5", f"--bind=fd://{listener.fileno()}"]
        options += ["--no-control-socket"] if sys.version_info >= (3, 10) else []
        server = subprocess.Popen(
            [sys.executable, "-m", "gunicorn", *options, "myapp:app"],
            cwd=tmp_path,
            env=environment(REDLOCKD_SERVER=gateway.url),
            pass_fds=[listener.fileno()],
            stderr=errors,
        )
        try:
            wait_until(lambda: log.read_text().count("Start a gateway") >= 2)
            gateway.start()
            wait_until(lambda: len(turns()) >= 2)
            assert len(set(turns())) == 1
            wait_until(lambda: request() and len(set(turns())) >= 3)
            leader = turns()[-1][0]
            server.send_signal(signal.SIGHUP)
            wait_until(lambda: turns()[-1][0] != leader)
            server.terminate()
            assert server.wait(60) == 0
            assert redlockd.Client(gateway.url).get("leader/scheduler").state == "free"
        finally:
            server.terminate()
            server.wait()
            gateway.kill()
    tokens = [token for _, token in turns()]
    assert tokens == sorted(tokens)
