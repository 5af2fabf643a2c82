"""The applications in apps/, under their real servers."""

from __future__ import annotations

import pathlib
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection

import pytest
from conftest import RealGateway, environment


@contextmanager
def serve(command: str, gateway: RealGateway) -> Iterator[Callable[..., str]]:
    """Runs a server on the socket `{fd}`. Yields a function that reads the first bytes of a response, and hangs up."""

    def get(path: str, size: int = 100) -> str:
        with closing(HTTPConnection(*listener.getsockname(), timeout=30)) as connection:
            connection.request("GET", path)
            with connection.getresponse() as response:
                assert response.status == 200
                return response.read(size).decode()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = subprocess.Popen(
            [sys.executable, "-m", *command.format(fd=listener.fileno()).split()],
            cwd=pathlib.Path(__file__).with_name("apps"),
            env=environment(REDLOCKD_SERVER=gateway.url),
            pass_fds=[listener.fileno()],
        )
        try:
            yield get
        finally:
            server.terminate()
            try:
                server.wait(10)
            finally:
                server.kill()


@pytest.mark.busy
def test_fastapi_keeps_working_when_readers_hang_up(shared_gateway: RealGateway) -> None:
    with serve("uvicorn --fd {fd} downloads:app", shared_gateway) as get:
        for number in range(60):
            assert get(f"/export/{number}", 4) == "row\n"
        assert get("/compute") == '"alone"'


def test_fastapi_requests_never_share_a_slot(shared_gateway: RealGateway) -> None:
    with serve("uvicorn --fd {fd} downloads:app", shared_gateway) as get, ThreadPoolExecutor(6) as callers:
        assert set(callers.map(get, ["/compute"] * 30)) == {'"alone"'}


@pytest.mark.busy
def test_django_works_under_gevent(shared_gateway: RealGateway) -> None:
    # The last gunicorn for Python 3.9 has no control socket.
    option = "--no-control-socket" if sys.version_info >= (3, 10) else ""
    command = f"gunicorn -k gevent --bind fd://{{fd}} {option} bank:app"
    with serve(command, shared_gateway) as get, ThreadPoolExecutor(10) as callers:
        list(callers.map(get, ["/deposit"] * 30))
        assert get("/balance") == "30"
