"""In an outage over HTTPS, the client asks the gateways to keep its connections."""

import contextlib
import shutil
import ssl
import threading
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


def preferences_of(count, locks, server):
    server.preferences.clear()
    while len(server.preferences) < count:
        with contextlib.suppress(redlockd.Unavailable, redlockd.Refused):
            locks.get("a")
    return server.preferences


@pytest.mark.skipif(not shutil.which("openssl"), reason="needs openssl")
def test_a_client_moves_ten_times_and_then_once_a_second_until_another_response(server, tmp_path, monkeypatch):
    make_certificates(tmp_path)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "gateway.pem", tmp_path / "gateway.key")
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    locks, seconds = serve(server, "https", ca_file=tmp_path / "ca.pem"), 0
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


def test_plain_http_has_no_preference(server):
    assert preferences_of(20, serve(server, "http"), server) == [None] * 20
