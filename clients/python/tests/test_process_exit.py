"""A process that uses HTTPS ends without a crash or a wait for the network, and its locks work until then."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial

import pytest
from conftest import PATCHES, RealGateway, run_program
from test_security import make_certificates

Run = Callable[[str], str]

# The exit relies on this: CPython drops its handlers after the last has run, outside of any frame, while threads run.
ORDER_OF_CLEANUP = """
import atexit, sys, threading
class Handler:
    def __call__(self):
        print("called")
    def __del__(self):
        print("dropped", sys._getframe().f_back, sys.is_finalizing())
        dropped.set()
        thread.join()
dropped = threading.Event()
thread = threading.Thread(target=lambda: dropped.wait() and print("thread"), daemon=True)
thread.start()
atexit.register(print, "last")
atexit.register(Handler())
atexit.register(print, "first")
"""

# Five threads want to load a wrong file. The program ends during the first load, which is made slow.
LOADING = """
import os, ssl, threading, time, redlockd
loading, ending, load = threading.Event(), threading.Event(), ssl.create_default_context
def load_slowly():
    os.write(1, b"(")
    loading.set()
    ending.wait()
    time.sleep(0.5)
    context = load()
    os.write(1, b")")
    return context
ssl.create_default_context = load_slowly
redlockd._client.RESPONSE_TIMEOUT = redlockd._credentials.LOAD_TIMEOUT = 3600
locks = redlockd.Client(ca_file=os.devnull)
def work():
    try:
        locks.get("a")
    except redlockd.Unavailable:
        pass
for _ in range(5):
    threading.Thread(target=work, daemon=True).start()
loading.wait()
ending.set()
"""

# Without its timeouts, an exit that waits for the silent server never ends.
SILENT_SERVER = """
import os, socket, ssl, threading, redlockd
redlockd._client.RESPONSE_TIMEOUT = redlockd._exit.EXIT_TIMEOUT = 3600
listener = socket.create_server(("127.0.0.1", 0))
locks = redlockd.Client(f"https://127.0.0.1:{listener.getsockname()[1]}")
def connect():
    threading.Thread(target=locks.get, args=["a"], daemon=True).start()
    return listener.accept()[0]
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain(os.environ["FOLDER"] + "/gateway.pem", os.environ["FOLDER"] + "/gateway.key")
in_handshake, in_request = connect(), tls.wrap_socket(connect(), server_side=True)
print(in_handshake.recv(1), in_request.recv(3))
"""

# The handler is registered before the client's, so it runs later. Only a renewal notices the other taker's release.
EXIT_HANDLER = """
import atexit, http.client, logging, os
logging.disable()
@atexit.register
def work():
    lock = locks.lock("handler", ttl=300)
    lease_id = lock.acquire().hand_over()
    lease = lock.take_over(lease_id).acquire()
    gateway = http.client.HTTPSConnection(os.environ["REDLOCKD_SERVER"].removeprefix("https://"))
    gateway.request("DELETE", "/locks/handler", headers={"Lease-Id": lease_id})
    assert gateway.getresponse().status == 200
    try:
        lease.sleep(3600)
    except redlockd.Lost:
        print("noticed")
import redlockd
locks = redlockd.Client()
"""

FINALIZER = """
import redlockd
def rows():
    with redlockd.Client().lock("finalizer", ttl=300, wait=0):
        yield
body = rows()
next(body)
"""

# With greenlet 3.1, the patched `get_ident` returns the id of a greenlet until the end. The pinned version raises then.
GREEN_FINALIZER = """
import _thread, functools, logging, redlockd
logging.disable()
_thread.get_ident = functools.partial(int, 1)
class Holder:
    def __del__(self):
        self.lease.release()
        print("returned")
holder = Holder()
holder.lease = redlockd.Client().lock("green finalizer", shared=True).acquire()
"""

# Only its exit handler keeps the service alive, so it is finalized just after the client has stopped the thread.
JOINING_FINALIZER = """
import atexit, logging, threading, redlockd
logging.disable()
redlockd._exit.EXIT_TIMEOUT = 0.1
stop = threading.Event()
def work():
    stop.wait()
    try:
        redlockd.Client().get("a")
    except redlockd.Unavailable:
        pass
thread = threading.Thread(target=work, daemon=True)
thread.start()
class Service:
    def flush(self):
        pass
    def __del__(self):
        stop.set()
        thread.join()
        print("joined")
atexit.register(Service().flush)
"""

# The child exits while a request of its parent waits for a response.
FORK = """
import sys, warnings
warnings.simplefilter("ignore")
sys.stdout.flush()
if os.fork() == 0:
    with redlockd.Client().lock("child"):
        sys.exit()
assert os.wait()[1] == 0
in_request.recv(65536)
in_request.setblocking(False)
try:
    in_request.recv(1)
except ssl.SSLWantReadError:
    print("still open")
"""

DROPPED_HANDLERS = """
import atexit, threading, redlockd
atexit.%s()
threading.Thread(target=lambda: print(redlockd.Client().get("a").state)).start()
"""


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Run]:
    """Runs a program whose clients use a gateway with HTTPS."""
    folder = tmp_path_factory.mktemp("https")
    make_certificates(folder)
    tls = f"--tls-cert-file={folder}/gateway.pem", f"--tls-key-file={folder}/gateway.key"
    gateway = RealGateway(f"--data-dir={folder}/data", *tls)
    url = gateway.url.replace("http:", "https:")
    yield partial(run_program, server=url, SSL_CERT_FILE=f"{folder}/ca.pem", FOLDER=str(folder))
    gateway.kill()


def test_python_drops_exit_handlers_after_the_last_one_while_threads_run(run: Run) -> None:
    assert run(ORDER_OF_CLEANUP).splitlines() == ["first", "called", "last", "dropped None False", "thread"]


def test_no_thread_loads_certificates_when_the_process_ends(run: Run) -> None:
    loads = run(LOADING)
    assert loads.count("(") == loads.count(")") > 0


def test_the_exit_waits_neither_for_a_handshake_nor_for_a_response(run: Run) -> None:
    assert run(SILENT_SERVER) == r"b'\x16' b'GET'"


@pytest.mark.parametrize("patch", ["", PATCHES[0]], ids=["threads", "gevent"])
def test_a_lease_is_renewed_in_an_exit_handler(run: Run, patch: str) -> None:
    assert run(patch + EXIT_HANDLER) == "noticed"


def test_a_finalizer_releases_its_lock(run: Run) -> None:
    run(FINALIZER)
    assert run("import redlockd; print(redlockd.Client().get('finalizer').state)") == "free"


@pytest.mark.parametrize("patch", PATCHES, ids=["gevent", "eventlet"])
def test_a_finalizer_does_not_hang_the_exit_of_a_patched_program(run: Run, patch: str) -> None:
    assert run(patch + GREEN_FINALIZER) == "returned"


def test_a_finalizer_may_join_a_thread_that_uses_the_client(run: Run) -> None:
    assert run(JOINING_FINALIZER) == "joined"


def test_a_forked_child_takes_locks_and_leaves_the_connections_of_its_parent_open(run: Run) -> None:
    assert run(SILENT_SERVER + FORK).endswith("still open")


@pytest.mark.parametrize("function", ["_clear", "_run_exitfuncs"])
def test_a_program_may_drop_its_exit_handlers_and_go_on(run: Run, function: str) -> None:
    assert run(DROPPED_HANDLERS % function) == "free"
