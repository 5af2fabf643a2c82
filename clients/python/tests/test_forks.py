"""Servers that fork without Python's hooks, and daemons that close all descriptors."""

from __future__ import annotations

import pathlib
import shutil
import signal
import socket
import subprocess
from contextlib import closing
from http.client import HTTPConnection
from unittest import mock

import pytest
from conftest import RealGateway, environment, run_program

import redlockd

# The child exits while a handshake of its parent waits for a response.
EXIT_WITHOUT_HOOKS = """
import os, signal, socket, sys, threading, warnings
warnings.simplefilter("ignore")
os.register_at_fork = lambda **hooks: None
import redlockd
redlockd._client.RESPONSE_TIMEOUT = redlockd._exit.EXIT_TIMEOUT = 3600
listener = socket.create_server(("127.0.0.1", 0))
locks = redlockd.Client(f"https://127.0.0.1:{listener.getsockname()[1]}")
threading.Thread(target=locks.get, args=["a"], daemon=True).start()
connection = listener.accept()[0]
connection.recv(65536)
if os.fork() == 0:
    signal.alarm(30)
    sys.exit()
assert os.wait()[1] == 0
connection.setblocking(False)
try:
    connection.recv(1)
except BlockingIOError:
    print("still open")
"""

# The child's thread gets the id of a thread of the client, which would release in the background and report nothing.
REUSED_THREAD_ID = """
import os, threading, warnings, redlockd
warnings.simplefilter("ignore")
with redlockd.Client().lock("reused thread id"):
    pass
def work():
    print(redlockd._system.is_own_thread())
if os.fork() == 0:
    (thread := threading.Thread(target=work)).start()
    thread.join()
else:
    os.wait()
"""

DAEMON = """
import gc, os, socket, warnings, redlockd
warnings.simplefilter("ignore")
def lock():
    with locks.lock("daemon"):
        pass
def close():
    locks.close()
def drop():
    global locks
    del locks
    gc.collect()
def fork_and_lock():
    if os.fork():
        os._exit(os.waitstatus_to_exitcode(os.wait()[1]))
    lock()
def socket_pair():
    return [end.detach() for end in socket.socketpair()]
for use in (lock, close, drop, fork_and_lock):
    for create in (os.pipe, socket_pair, None):
        locks = redlockd.Client()
        lock()
        [idle] = locks._gateways._connections._idle.values()
        number = idle[-1].sock.fileno()
        if create:
            reader, writer = create()
            os.dup2(writer, number)
            use()
            os.write(number, b"row")
            os.set_blocking(reader, False)
            assert os.read(reader, 100) == b"row" and os.get_blocking(number)
        else:
            os.close(number)
            use()
print("intact")
"""


def test_a_uwsgi_worker_renews_its_lease_after_a_lock_at_import(address: str) -> None:
    uwsgi = shutil.which("uwsgi_python3") or pytest.skip("needs Debian's uwsgi-plugin-python3")
    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = subprocess.Popen(
            [uwsgi, "--master", "--enable-threads", f"--http-socket=fd://{listener.fileno()}", "--module=long_job"],
            cwd=pathlib.Path(__file__).with_name("apps"),
            env=environment(REDLOCKD_SERVER=address),
            stdin=subprocess.DEVNULL,
            pass_fds=[listener.fileno()],
        )
        try:
            with closing(HTTPConnection("127.0.0.1", listener.getsockname()[1], timeout=90)) as connection:
                connection.request("GET", "/")
                assert connection.getresponse().read() == b"alone"
            assert redlockd.Client(address).get("job").state == "free"
        finally:
            server.send_signal(signal.SIGINT)  # TERM would reload it.
            server.wait()


def test_a_child_without_fork_hooks_neither_ends_nor_awaits_the_requests_of_its_parent() -> None:
    assert run_program(EXIT_WITHOUT_HOOKS, "") == "still open"


def test_a_thread_of_a_child_is_not_mistaken_for_one_of_the_client(shared_gateway: RealGateway) -> None:
    assert run_program(REUSED_THREAD_ID, shared_gateway.url) == "False"


def test_a_descriptor_that_has_replaced_an_idle_connection_is_left_alone(address: str) -> None:
    assert run_program(DAEMON, address) == "intact"


def test_an_intact_connection_is_reused_and_closed(address: str) -> None:
    locks = redlockd.Client(address)
    locks.get("a")
    [idle] = locks._gateways._connections._idle.values()
    first = idle[0].sock
    locks.get("a")
    assert [connection.sock for connection in idle] == [first]
    with mock.patch.object(type(first), "detach") as detach:
        locks.close()
    assert (first.fileno(), detach.called) == (-1, False)
