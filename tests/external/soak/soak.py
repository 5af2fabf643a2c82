"""Runs programs that hold locks behind a faulty proxy, and verifies at the gateway that none is lost.

    soak.py GATEWAY SECONDS CLIENT=COMMAND...

Each program gets its proxy in REDLOCKD_SERVER, and arguments of the form KEY=TTL, in seconds. It acquires each lock,
prints `held KEY FENCING_TOKEN`, and checks the lease continually. When its standard input ends, it releases the locks
and exits. For a lock that fails, it prints `lost KEY REASON`, and its exit code is 1.

The proxy serves HTTPS, with tls.crt and tls.key from the working directory.
It cuts 10 % of the requests, and delays 10 % by up to a fifth of the TTL. Half of the faults come before the
gateway gets the request, and half after it has responded. The clients retry after a thirtieth of the TTL, so a lease
survives all but a long series of faults.
"""

import json
import os
import random
import shlex
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable
from contextlib import closing, suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import unquote, urlsplit

TTLS = [10, 30] * 4
CUT_SHARE = 0.1
DELAY_SHARE = 0.1
SEED = os.environ.get("TEST_SEED", "1")
# The programs wait 30 s for a lock, and 5 s for its release.
START_TIMEOUT = 40
EXIT_TIMEOUT = 20
# Long enough for a delayed release, and too short for a lease of 30 s to expire instead.
FREE_TIMEOUT = 4


class Proxy(ThreadingHTTPServer):
    """A reverse proxy on loopback that injects faults, and counts them."""

    request_queue_size = 100

    def __init__(self, gateway: str, ttls: dict[str, int]) -> None:
        super().__init__(("127.0.0.1", 0), Forwarder)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain("tls.crt", "tls.key")
        self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        self.gateway = gateway
        self.counts: Counter[str] = Counter()
        self._ttls = ttls
        # One generator for each lock, so that its faults do not depend on the timing of other locks.
        self._chances = {key: random.Random(f"{SEED}/{key}") for key in ttls}
        self._guard = threading.Lock()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def next_fault(self, key: str) -> tuple[str, bool, float]:
        """Returns the fault for a request: its kind, whether it precedes forwarding, and its delay in seconds."""
        with self._guard:
            chance = self._chances[key]
            shares = [CUT_SHARE, DELAY_SHARE, 1 - CUT_SHARE - DELAY_SHARE]
            [kind] = chance.choices(["cut", "delay", "none"], shares)
            self.counts[kind] += 1
            delay = chance.uniform(0, self._ttls[key] / 5) if kind == "delay" else 0
            return kind, chance.random() < 0.5, delay


class Forwarder(BaseHTTPRequestHandler):
    """Forwards the requests of one connection."""

    server: Proxy
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def forward(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        key = unquote(urlsplit(self.path).path).removeprefix("/locks/")
        kind, is_early, delay = self.server.next_fault(key)
        if kind == "cut":
            self.close_connection = True
            if is_early:
                return
        time.sleep(delay if is_early else 0)
        with closing(HTTPConnection(self.server.gateway, timeout=60)) as gateway:
            gateway.request(self.command, self.path, body, dict(self.headers))
            response = gateway.getresponse()
            content = response.read()
        if kind == "cut":
            return
        time.sleep(0 if is_early else delay)
        self.send_response_only(response.status)
        for name, value in response.getheaders():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    def handle(self) -> None:
        with suppress(ConnectionError, ssl.SSLError):  # The client has hung up.
            super().handle()

    do_POST = do_PUT = do_DELETE = forward


class Program:
    """The running program of one client, its proxy, and the locks that it has lost."""

    def __init__(self, name: str, command: str, gateway: str, directory: Path) -> None:
        self.name = name
        self.ttls = {f"{name}/{number}": ttl for number, ttl in enumerate(TTLS)}
        self.proxy = Proxy(gateway, self.ttls)
        self.lost: dict[str, str] = {}
        self._output = directory / f"{name}.out"
        self._log = directory / f"{name}.log"
        environment = {name: value for name, value in os.environ.items() if not name.startswith("REDLOCKD_")}
        environment["REDLOCKD_SERVER"] = f"https://127.0.0.1:{self.proxy.server_port}"
        arguments = [*shlex.split(command), *(f"{key}={ttl}" for key, ttl in self.ttls.items())]
        with self._output.open("a") as output, self._log.open("a") as log:
            self.process = subprocess.Popen(
                arguments, env=environment, stdin=subprocess.PIPE, stdout=output, stderr=log
            )

    def printed(self, word: str) -> dict[str, str]:
        """Returns the rest of each complete line that begins with this word, by key."""
        lines = [line.split(" ", 2) for line in self._output.read_text().split("\n")[:-1]]
        return {line[1]: line[2] for line in lines if len(line) == 3 and line[0] == word}

    def has_started(self) -> bool:
        """Returns whether every acquire has ended."""
        ended = self.printed("held") | self.printed("lost")
        return len(ended) == len(self.ttls) or self.has_exited()

    def has_exited(self) -> bool:
        return self.process.poll() is not None

    def observe(self, held: dict[str, str]) -> None:
        """Notes each lock that the gateway does not show with the fencing token of its grant."""
        granted = self.printed("held")
        for key in self.ttls:
            if key not in granted:
                self.lost.setdefault(key, "it was not acquired")
            elif held.get(key) != granted[key]:
                self.lost.setdefault(key, f"its fencing token is {held.get(key)} instead of {granted[key]}")

    def report(self, held: dict[str, str]) -> bool:
        """Prints the result, given the locks that are held at the end. Returns whether the client has passed."""
        counts = self.proxy.counts
        lost = self.lost | self.printed("lost")
        problems = [f"{key} was lost: {reason}" for key, reason in lost.items()]
        problems += [f"{key} is still held" for key in self.ttls if key in held]
        problems += [f"the proxy injected no {kind}" for kind in ("cut", "delay") if not counts[kind]]
        if self.process.poll() != 0:
            problems.append(f"the exit code is {self.process.poll()}" if self.has_exited() else "it does not exit")
        requests = sum(counts.values())
        print(f"{self.name}: {requests} requests, {counts['cut']} cuts, {counts['delay']} delays, {len(lost)} lost")
        if problems:
            for line in problems + self._log.read_text().splitlines()[-20:]:
                print(f"    {line}")
        return not problems


def held_locks(gateway: str) -> dict[str, str]:
    """Returns the fencing token of each held lock. The request bypasses the proxies."""
    with closing(HTTPConnection(gateway, timeout=10)) as connection:
        connection.request("GET", "/locks")
        page = json.load(connection.getresponse())
    return {lock["key"]: str(lock["holder"]["fencing_token"]) for lock in page["locks"]}


def wait_until(condition: Callable[[], bool], seconds: float) -> None:
    """Returns when the condition holds, or after this time."""
    deadline = time.monotonic() + seconds
    while not condition() and time.monotonic() < deadline:
        time.sleep(0.1)


def soak(programs: list[Program], gateway: str, seconds: float) -> bool:
    """Observes the locks for this time, and ends the programs. Returns whether all have passed."""
    wait_until(lambda: all(program.has_started() for program in programs), START_TIMEOUT)
    print(f"Holding the locks for {seconds:g} s, with TEST_SEED={SEED}", file=sys.stderr)
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        time.sleep(0.25)
        held = held_locks(gateway)
        for program in programs:
            program.observe(held)
    for program in programs:
        assert program.process.stdin
        program.process.stdin.close()
    wait_until(lambda: all(program.has_exited() for program in programs), EXIT_TIMEOUT)
    wait_until(lambda: not held_locks(gateway), FREE_TIMEOUT)
    held = held_locks(gateway)
    results = [program.report(held) for program in programs]
    return all(results)


def main() -> int:
    url, seconds, *clients = sys.argv[1:]
    gateway = urlsplit(url).netloc
    programs: list[Program] = []
    with tempfile.TemporaryDirectory() as directory:
        try:
            for client in clients:
                name, command = client.split("=", 1)
                programs.append(Program(name, command, gateway, Path(directory)))
            return 0 if soak(programs, gateway, float(seconds)) else 1
        finally:
            for program in programs:
                program.process.kill()
                program.process.wait()


if __name__ == "__main__":
    status: int = main()
    sys.stdout.flush()
    # The threads of the proxies still run. OpenSSL's exit handler can crash if one of them ends at the same time.
    os._exit(status)
