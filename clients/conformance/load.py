#!/usr/bin/env python3
"""Runs a client of redlockd through the conformance cases that need an idle machine.

    load.py [--only TEXT] COMMAND...

COMMAND is a driver, as for run.py. In each case, one client holds 1,000 leases for longer than their TTL, and must lose
none. The gateways grant every request, and their fault begins when all leases are granted.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import resource
import sys
import tempfile
import time
from collections import Counter
from contextlib import suppress
from functools import partial
from urllib.parse import parse_qs, urlsplit

LEASES = 1000
TTL_MS = 15_000
WORK_MS = 19_000
# Without latency, a backlog in the client would vanish at once.
LATENCY_SECONDS = 0.05
# The leases need 200 renewals a second, and their long polls some more.
SLOW_RENEWALS_PER_SECOND = 250


class Gateways:
    """The gateways of one case."""

    name: str
    count: int

    def __init__(self) -> None:
        self.granted: set[str] = set()
        self.renewals = 0

    async def admit(self, gateway: int, method: str) -> bool:
        """Applies the fault to a request. Returns whether it gets a response."""
        raise NotImplementedError

    def first_renewal_ms(self) -> int:
        return TTL_MS // 3

    async def serve(self, gateway: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Responds to the requests of one connection. Their options must be in the query."""
        with suppress(OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
            while True:
                method, target, _ = (await reader.readuntil(b"\r\n\r\n")).decode().split(" ", 2)
                self.renewals += method == "PUT"
                if len(self.granted) < LEASES or await self.admit(gateway, method):
                    body = json.dumps(await self.respond(method, target))
                    head = f"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: {len(body)}"
                    writer.write(f"{head}\r\n\r\n{body}".encode())
        writer.close()

    async def respond(self, method: str, target: str) -> dict[str, object]:
        url = urlsplit(target)
        key = url.path.removeprefix("/locks/")
        if method == "DELETE":
            return {"key": key, "released": True}
        self.granted.add(key)
        if method == "PUT":
            [wait] = parse_qs(url.query).get("wait", ["0s"])
            await asyncio.sleep(float(wait.rstrip("ms")) / (1000 if wait.endswith("ms") else 1))
        renew_after = self.first_renewal_ms() if method == "POST" else TTL_MS // 3
        times = {"ttl_ms": TTL_MS, "stop_after_ms": TTL_MS * 99 // 100, "renew_after_ms": renew_after}
        return {"key": key, "fencing_token": 1, **times}


class OneSilent(Gateways):
    """The gateway that the client uses stops responding, and leaves its connections open."""

    name = "1,000 leases survive one silent gateway of three"
    count = 3
    silent: int | None = None

    def first_renewal_ms(self) -> int:
        """Spreads the renewals evenly, as if the leases had been acquired one by one."""
        return TTL_MS // 3 * len(self.granted) // LEASES

    async def admit(self, gateway: int, method: str) -> bool:
        if self.silent is None:
            self.silent = gateway
        await asyncio.sleep(LATENCY_SECONDS)
        return gateway != self.silent


class Slow(Gateways):
    """Renewals queue up. Each takes its turn even if the client has hung up, so hedged requests delay the others."""

    name = "1,000 leases survive a slow gateway"
    count = 1
    busy_until = 0.0

    async def admit(self, gateway: int, method: str) -> bool:
        if method == "PUT":
            self.busy_until = max(self.busy_until, time.monotonic()) + 1 / SLOW_RENEWALS_PER_SECOND
            await asyncio.sleep(self.busy_until - time.monotonic())
        return True


async def run(gateways: Gateways, command: list[str]) -> bool:
    """Runs the driver once, prints the result, and returns whether the case has passed."""
    servers = [
        await asyncio.start_server(partial(gateways.serve, number), "127.0.0.1", 0, backlog=4 * LEASES)
        for number in range(gateways.count)
    ]
    urls = ",".join(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}" for server in servers)
    fields = {"servers": urls, "ttl": TTL_MS, "work": WORK_MS, "wait": 30_000}
    with tempfile.NamedTemporaryFile("w") as table:
        json.dump([{"name": str(number), **fields} for number in range(LEASES)], table)
        table.flush()
        driver = await asyncio.create_subprocess_exec(*command, table.name, stdout=asyncio.subprocess.PIPE)
        try:
            output, _ = await asyncio.wait_for(driver.communicate(), 120)
        finally:
            if driver.returncode is None:
                driver.kill()
    for server in servers:
        server.close()
    results = Counter(outcome["result"] for outcome in json.loads(output.splitlines()[-1]).values())
    has_passed = results["done"] == LEASES
    print("ok  " if has_passed else "FAIL", f"{gateways.name}: {dict(results)}, {gateways.renewals} renewals")
    return has_passed


def main() -> bool:
    parser = argparse.ArgumentParser(description="Run a client through the conformance cases with 1,000 leases.")
    parser.add_argument("--only", default="", metavar="TEXT", help="run only the cases with this text in their name")
    parser.add_argument("command", nargs=argparse.REMAINDER, help="the driver of the client, with its arguments")
    arguments = parser.parse_args()
    if not arguments.command:
        parser.error("name the driver of a client")
    # Each lease may have several connections, and the usual limit is 1,024 open files.
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    cases = [case for case in (OneSilent(), Slow()) if arguments.only in case.name]
    results = [asyncio.run(run(case, arguments.command)) for case in cases]
    return not all(results)


if __name__ == "__main__":
    sys.exit(main())
