"""In an outage over HTTPS, the client asks the gateways to keep its connections."""

import contextlib
import shutil
import ssl
import threading
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from test_security import make_certificates

import redlockd
from redlockd import _keep_alive


class Server(ThreadingHTTPServer):
    status: int
    preferences: list[object]


class Handler(BaseHTTPRequestHandler):
    server: Server
    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def respond(self):
        self.server.preferences.append(self.headers["Prefer"])
        body = b'{"code": "%s"}' % (b"no_quorum" if self.server.status == 503 else b"forbidden")
        self.send_response(self.server.status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_POST = respond

    def log_message(self, *_):
        pass


@pytest.fixture
def server():
    with Server(("127.0.0.1", 0), Handler) as server:
        server.status, server.preferences = 503, []
        yield server
        server.shutdown()


def serve(server, scheme, **options):
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return redlockd.Client(f"{scheme}://127.0.0.1:{server.server_port}", **options)


def serve_https(server, folder):
    make_certificates(folder)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(folder / "gateway.pem", folder / "gateway.key")
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    return serve(server, "https", ca_file=folder / "ca.pem")


def preferences_of(count, locks, server):
    server.preferences.clear()
    while len(server.preferences) < count:
        with contextlib.suppress(redlockd.Unavailable, redlockd.Refused):
            locks.get("a")
    return server.preferences


@pytest.mark.skipif(not shutil.which("openssl"), reason="needs openssl")
def test_a_client_moves_ten_times_and_then_once_a_second_until_another_response(server, tmp_path, monkeypatch):
    locks, seconds = serve_https(server, tmp_path), 0
    monkeypatch.setattr(_keep_alive, "now", lambda: seconds)

    assert preferences_of(13, locks, server) == [None] * 11 + ["keep-alive"] * 2
    seconds += 1
    assert preferences_of(3, locks, server) == [None, "keep-alive", "keep-alive"]
    seconds += 3600
    assert preferences_of(11, locks, server) == [None] * 10 + ["keep-alive"]

    server.status = 403
    server.preferences.clear()
    with pytest.raises(redlockd.Refused):
        locks.lock("a", limit=2).acquire()
    assert server.preferences == ["will-wait, keep-alive"]
    server.status = 503
    assert preferences_of(12, locks, server) == [None] * 11 + ["keep-alive"]


class Balancer(Server):
    """Leads each connection to the gateway that is active when it opens. That one responds with `status`."""

    request_queue_size = 32
    connections = 0
    overlap = threading.Barrier(1)


class Balanced(Handler):
    server: Balancer

    def handle(self):
        self.status = self.server.status
        self.server.connections += 1
        super().handle()

    def do_GET(self):
        self.server.overlap.wait(20)
        body = b'{"code": "%s"}' % (b"no_quorum" if self.status == 503 else b"forbidden")
        self.send_response(self.status)
        if self.status == 503 and self.headers["Prefer"] != "keep-alive":
            self.send_header("Connection", "close")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@pytest.mark.skipif(not shutil.which("openssl"), reason="needs openssl")
def test_kept_connections_do_not_hold_a_client_at_a_gateway_that_the_balancer_has_left(tmp_path, monkeypatch):
    def code(_=None):
        with pytest.raises(redlockd.RedlockdError) as failure:
            locks.get("a")
        return failure.value.code

    with Balancer(("127.0.0.1", 0), Balanced) as balancer, ThreadPoolExecutor(20) as threads:
        balancer.status, seconds = 503, 0
        locks = serve_https(balancer, tmp_path)
        monkeypatch.setattr(_keep_alive, "now", lambda: seconds)
        assert {code() for _ in range(11)} == {"no_quorum"}
        balancer.overlap = threading.Barrier(20)
        assert set(threads.map(code, range(20))) == {"no_quorum"}
        balancer.overlap = threading.Barrier(1)

        seconds += 1
        assert set(threads.map(code, range(20))) == {"no_quorum"}
        assert balancer.connections == 11 + 20 + 1

        balancer.status = 403
        seconds += 1
        assert code() == "forbidden"
        balancer.overlap = threading.Barrier(20)
        assert set(threads.map(code, range(20))) == {"forbidden"}
        balancer.shutdown()


def test_plain_http_has_no_preference(server):
    assert preferences_of(20, serve(server, "http"), server) == [None] * 20
