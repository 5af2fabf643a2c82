"""A small HTTP/1.1 client for asyncio, with connections that are kept for the next request."""

from __future__ import annotations

import asyncio
import os
import time
import weakref
from collections.abc import Callable, Mapping
from ssl import SSLContext
from typing import NamedTuple
from urllib.parse import SplitResult

from ._background import call_soon

IDLE_SECONDS = 30
MAX_IDLE = 20


class Answer(NamedTuple):
    """An HTTP response."""

    status: int
    headers: Mapping[str, str]
    """Their names are in lower case."""
    body: bytes


class _Connection(NamedTuple):
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    idle_since: float = 0.0


_inherited: list[object] = []
"""Connections of the parent process. asyncio would warn if a forked child dropped them."""


class Connections:
    """The connections of one client."""

    def __init__(self, tls: Callable[[], SSLContext]) -> None:
        self._tls = tls
        self._process = os.getpid()
        self._idle: dict[str, list[_Connection]] = {}
        weakref.finalize(self, _close, self._idle)

    async def request(self, server: SplitResult, method: str, target: str, headers: Mapping[str, str]) -> Answer:
        """Sends a request over a connection that was kept, or a new one."""
        if self._process != os.getpid():  # A forked child must not use the connections of its parent.
            self._process = os.getpid()
            _inherited.append(self._idle.copy())
            self._idle.clear()
        lines = [f"{method} {target} HTTP/1.1", f"Host: {server.netloc}", "Content-Length: 0"]
        lines += [f"{name}: {value}" for name, value in headers.items()]
        data = ("\r\n".join(lines) + "\r\n\r\n").encode("latin-1")
        return await self._send(server, data, may_repeat=method != "DELETE")

    async def _send(self, server: SplitResult, data: bytes, may_repeat: bool) -> Answer:
        kept = self._take_idle(server)
        if kept:
            try:
                return await self._exchange(server, kept, data)
            except (OSError, EOFError):
                # The gateway has closed the connection in the meantime. A repeated release has another answer, so the
                # caller has to know of it.
                if not may_repeat:
                    raise
        encrypted = server.scheme == "https"
        port = server.port or (443 if encrypted else 80)
        streams = await asyncio.open_connection(server.hostname, port, ssl=self._tls() if encrypted else None)
        return await self._exchange(server, _Connection(*streams), data)

    def _take_idle(self, server: SplitResult) -> _Connection | None:
        idle = self._idle.get(server.netloc, [])
        while idle:
            connection = idle.pop()
            if not connection.reader.at_eof() and time.monotonic() - connection.idle_since < IDLE_SECONDS:
                return connection
            connection.writer.close()
        return None

    async def _exchange(self, server: SplitResult, connection: _Connection, data: bytes) -> Answer:
        reader, writer, _ = connection
        is_complete = False
        try:
            writer.write(data)
            status, headers = await _read_head(reader)
            while status < 200:  # such as 100 Continue
                status, headers = await _read_head(reader)
            body, is_complete = await _read_body(reader, status, headers)
            return Answer(status, headers, body)
        finally:
            idle = self._idle.setdefault(server.netloc, [])
            if is_complete and len(idle) < MAX_IDLE:
                idle.append(_Connection(reader, writer, time.monotonic()))
            else:
                # Without a delay, so that the gateway sees at once that a request no longer waits.
                writer.transport.abort()


def _close(idle: Mapping[str, list[_Connection]]) -> None:
    """Closes the connections of a client that is no longer used."""
    for connections in idle.values():
        for connection in connections:
            call_soon(connection.writer.close)


async def _read_head(reader: asyncio.StreamReader) -> tuple[int, dict[str, str]]:
    try:
        head = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1")
        first, *lines = head.split("\r\n")
        fields = (line.partition(":") for line in lines if line)
        return int(first.split()[1]), {name.strip().lower(): value.strip() for name, _, value in fields}
    except asyncio.IncompleteReadError:
        raise EOFError("the connection was closed without an answer") from None
    except (asyncio.LimitOverrunError, IndexError, ValueError):
        raise ValueError("the response is not HTTP") from None


async def _read_body(reader: asyncio.StreamReader, status: int, headers: Mapping[str, str]) -> tuple[bytes, bool]:
    """Returns the body, and whether the connection can be used again."""
    is_kept = headers.get("connection", "").lower() != "close"
    if status in (204, 304):
        return b"", is_kept
    if headers.get("transfer-encoding", "").lower() == "chunked":
        body = bytearray()
        while size := int((await reader.readline()).partition(b";")[0], 16):
            body += (await reader.readexactly(size + 2))[:-2]
        while (await reader.readline()).strip():  # trailers
            pass
        return bytes(body), is_kept
    if "content-length" in headers:
        return await reader.readexactly(int(headers["content-length"])), is_kept
    return await reader.read(), False
