"""Runs an example against a fake gateway that grants every request, so that no lock excludes anyone.

    without_locks.py EXAMPLE

Prints the example's output, its errors and its number of releases, as JSON.
"""

import itertools
import json
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

fencing_tokens = itertools.count(1)
releases: list[str] = []


class GrantEverything(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        # The lease outlasts every example, so none is renewed.
        self.respond(
            key=self.path.partition("?")[0].removeprefix("/locks/"),
            lease_id=self.headers.get("Lease-Id", "a-lease-id-of-the-fake"),
            fencing_token=next(fencing_tokens),
            slot=1,
            ttl_ms=300_000,
            stop_after_ms=300_000,
            renew_after_ms=100_000,
        )

    def do_DELETE(self) -> None:
        releases.append(self.path)
        self.respond(released=True)

    def respond(self, **fields: object) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body = json.dumps(fields).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Gateway(ThreadingHTTPServer):
    # With the default of 5, the callers of an example would have to connect one after another.
    request_queue_size = 64


def main() -> None:
    gateway = Gateway(("127.0.0.1", 0), GrantEverything)
    threading.Thread(target=gateway.serve_forever, daemon=True).start()
    command = [sys.argv[1], f"http://127.0.0.1:{gateway.server_port}"]
    example = subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)
    print(json.dumps({"output": example.stdout, "errors": example.stderr, "releases": len(releases)}))


if __name__ == "__main__":
    main()
