"""The harness of outage.py: a conformance driver that talks to a real gateway through a faulty proxy."""

from __future__ import annotations

import asyncio
import json
import re
import time
from asyncio.subprocess import Process
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any
from urllib.parse import parse_qs, urlsplit

from failover import call

Outcome = dict[str, Any]
# In ms. No wait and no lease of this length ends during a test.
LONG = 300_000
STALL_SECONDS = 1.0


@dataclass
class Request:
    """A request at the proxy. The clients send no bodies."""

    method: str
    key: str
    """Without the prefix of the test. For a set, its first key."""
    is_long_poll: bool
    head: bytes
    gateway_port: int | None
    connection: asyncio.StreamWriter
    arrived: float = field(default_factory=time.monotonic)
    is_over: bool = False


Handler = Callable[[Request], Awaitable[bytes]]
"""Returns the response to a request. An empty one cuts the connection."""


async def forward(request: Request) -> bytes:
    reader, writer = await asyncio.open_connection("127.0.0.1", request.gateway_port)
    with closing(writer):
        writer.write(re.sub(rb"(?i)connection:.*\n", b"", request.head)[:-2] + b"Connection: close\r\n\r\n")
        return await reader.read()


async def cut(_: Request) -> bytes:
    return b""


async def hang(_: Request) -> bytes:
    return await asyncio.Future[bytes]()


async def no_quorum(_: Request) -> bytes:
    return problem("no_quorum")


async def indeterminate(_: Request) -> bytes:
    return problem("indeterminate")


async def lose_response(request: Request) -> bytes:
    await forward(request)
    return b"HTTP/1.1 502 Bad Gateway\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"


def problem(code: str, detail: str = "The nodes do not respond.") -> bytes:
    body = json.dumps({"status": 503, "code": code, "detail": detail})
    headers = f"Connection: close\r\nRetry-After: 1\r\nContent-Length: {len(body)}"
    return f"HTTP/1.1 503 Service Unavailable\r\n{headers}\r\n\r\n{body}".encode()


async def until(condition: Callable[[], object]) -> None:
    while not condition():
        await asyncio.sleep(0.02)


class Stalls:
    """Notices when an overloaded machine stalls the proxy or the gateway. No option extends a client's timeout of 2 s."""

    def __init__(self) -> None:
        self._responses = [time.monotonic()]

    async def watch(self, gateway: str) -> None:
        while True:
            await asyncio.sleep(0.25)
            with suppress(AssertionError):
                await call("GET", f"{gateway}/locks/free")
                self._responses.append(time.monotonic())

    def has_stalled_between(self, start: float, end: float) -> bool:
        gaps = pairwise([*self._responses, time.monotonic()])
        return any(later - earlier > STALL_SECONDS for earlier, later in gaps if earlier < end and later > start)


class Program:
    """One client in a process of its own, and its proxy. Its calls come in groups, with the keys GROUP/NUMBER."""

    def __init__(self, driver: Process, gateway: str, prefix: str) -> None:
        self.faults: dict[tuple[str, str], Handler] = {}
        """By method and group. Other requests are forwarded."""
        self.prefix = prefix
        self._driver, self._gateway = driver, gateway
        self._addresses: list[str] = []
        self._requests: list[Request] = []
        self._names: dict[str, list[str]] = {}
        self._outcomes: dict[str, Outcome] = {}

    async def add_address(self) -> None:
        server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        self._addresses.append(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}")

    def start(self, group: str, count: int, **fields: object) -> None:
        """Starts calls. `fields` are those of a conformance case."""
        names = self._names.setdefault(group, [])
        defaults = {"servers": ",".join(self._addresses), "ttl": LONG, "wait": LONG, "work": 0}
        for _ in range(count):
            names.append(f"{self.prefix}{group}/{len(names)}")
            self._tell({"name": names[-1], **defaults, **fields})

    async def start_failing(self, fault: Handler = no_quorum, count: int = 12, **fields: object) -> None:
        """Starts the group `failing`, and returns when it has failed for long enough to open a circuit breaker."""
        self.faults["POST", "failing"] = fault
        self.start("failing", count, **fields)
        await until(lambda: (sent := self.requests("POST", "failing")) and sent[-1].arrived > sent[0].arrived + 2)

    async def cancel(self, group: str) -> None:
        """Cancels calls that were started with the field `cancel`."""
        for name in self._names[group]:
            self._tell({"cancel_now": name})
        await self.expect(group, "cancelled")

    async def expect(self, group: str, result: str) -> list[Outcome]:
        """Waits for the calls of a group, which must all have this result."""
        assert self._driver.stdout
        while not all(name in self._outcomes for name in self._names[group]):
            self._outcomes |= json.loads(await self._driver.stdout.readline())
        outcomes = [self._outcomes[name] for name in self._names[group]]
        assert all(outcome["result"] == result for outcome in outcomes), outcomes
        return outcomes

    async def exit(self) -> None:
        assert self._driver.stdin
        self._driver.stdin.close()
        assert await self._driver.wait() == 0

    def requests(self, method: str, group: str) -> list[Request]:
        return [each for each in self._requests if each.method == method and each.key.startswith(f"{group}/")]

    def long_polls(self, group: str) -> list[Request]:
        """Returns the acquires that wait in the gateway now."""
        return [each for each in self.requests("POST", group) if each.is_long_poll and not each.is_over]

    async def until_locked(self, group: str, count: int) -> None:
        url = f"{self._gateway}/locks?prefix={self.prefix}{group}/"
        await call("GET", url, until=lambda page: len(page["locks"]) == count)

    async def as_rival(self, method: str, group: str, count: int) -> None:
        """Acquires or releases the locks of a group as another caller."""
        query = "lease_id=the-lease-of-a-rival" + ("&ttl=5m" if method == "POST" else "")
        for number in range(count):
            await call(method, f"{self._gateway}/locks/{self.prefix}{group}/{number}?{query}")

    def _tell(self, line: object) -> None:
        assert self._driver.stdin
        self._driver.stdin.write(f"{json.dumps(line)}\n".encode())

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
            request = self._parse(await reader.readuntil(b"\r\n\r\n"), writer)
            self._requests.append(request)
            handler = self.faults.get((request.method, request.key.split("/")[0]), forward)
            response, hang_up = asyncio.ensure_future(handler(request)), asyncio.ensure_future(reader.read())
            await asyncio.wait([response, hang_up], return_when=asyncio.FIRST_COMPLETED)
            request.is_over = True
            hang_up.cancel()
            if request.method != "DELETE":  # A release takes effect even if its client has left.
                response.cancel()
            writer.write(await response)

    def _parse(self, head: bytes, connection: asyncio.StreamWriter) -> Request:
        method, target, _ = head.decode().split(" ", 2)
        url = urlsplit(target)
        query = parse_qs(url.query)
        key = query.get("key", [url.path])[0].partition(self.prefix)[2]
        is_long_poll = query.get("wait", ["0ms"]) != ["0ms"]
        return Request(method, key, is_long_poll, head, urlsplit(self._gateway).port, connection)
