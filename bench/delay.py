"""A TCP proxy on loopback that adds latency in front of servers."""

import asyncio
import contextlib
import threading
from collections import deque
from typing import cast


class Delay(contextlib.AbstractContextManager["Delay"]):
    """Adds `round_trip` seconds to each exchange, half in each direction. The value may change at any time."""

    def __init__(self, round_trip: float) -> None:
        self.round_trip = round_trip
        self._loop = asyncio.new_event_loop()
        threading.Thread(target=self._loop.run_forever, daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self._loop.call_soon_threadsafe(self._loop.stop)

    def before(self, server: str) -> str:
        """Returns an address that leads to the server at HOST:PORT."""
        listening = self._loop.create_server(lambda: _ClientSide(self, server), "127.0.0.1", 0)
        listener = asyncio.run_coroutine_threadsafe(listening, self._loop).result()
        return f"127.0.0.1:{listener.sockets[0].getsockname()[1]}"


class _Side(asyncio.Protocol):
    """One socket of a proxied connection. Passes what it receives to the other, in order."""

    transport: asyncio.Transport
    other: "_Side"

    def __init__(self, delay: Delay) -> None:
        self._delay = delay
        self._in_flight: deque[bytes] = deque()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self._in_flight.append(data)
        asyncio.get_running_loop().call_later(self._delay.round_trip / 2, self._deliver)

    def connection_lost(self, _: Exception | None) -> None:
        self.data_received(b"")

    def _deliver(self) -> None:
        data, transport = self._in_flight.popleft(), self.other.transport
        if data and not transport.is_closing():
            transport.write(data)
        else:
            transport.close()


class _ClientSide(_Side):
    def __init__(self, delay: Delay, server: str) -> None:
        super().__init__(delay)
        self._server = server
        self.other = self  # until the server is connected

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.transport.pause_reading()
        self._connecting = asyncio.create_task(self._connect())

    async def _connect(self) -> None:
        host, port = self._server.split(":")
        other = _Side(self._delay)
        other.other = self
        try:
            await asyncio.get_running_loop().create_connection(lambda: other, host, int(port))
        except OSError:
            self.transport.close()
        else:
            self.other = other
            self.transport.resume_reading()
