#!/usr/bin/env python3
"""Tests that a client keeps its leases while its new waiters queue for connections, and that none of them gives up.

    slow_balancer.py REDLOCKD DRIVER...

Each DRIVER is the command of a conformance driver, as one argument. Each holds 120 leases behind a balancer of its own,
and then starts 100 waiters. From then on, the balancer accepts five connections a second.
"""

from __future__ import annotations

import asyncio
import sys
import tempfile
from collections import Counter
from contextlib import closing, suppress

from failover import LEADER, Links, Processes, call
from hand_over import Case, run_driver

LEASES, WAITERS = 120, 100
ACCEPT_SECONDS = 0.2
# In ms. The leases are renewed before the waiters start, and have to last for more than a TTL afterwards.
TTL, DELAY, WORK = 10_000, 5000, 16_000


class Balancer(Links):
    """A proxy that is slow to accept connections from the first request of a waiter until the first release."""

    def __init__(self) -> None:
        self.is_slow = False
        self.has_released = asyncio.Event()
        self._backlog = asyncio.Lock()

    async def serve(self, node: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(asyncio.CancelledError):
            async with self._backlog:
                if self.is_slow and not self.has_released.is_set():
                    await asyncio.sleep(ACCEPT_SECONDS)
            await super().serve(node, reader, writer)

    async def copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            while data := await reader.read(65536):
                self.is_slow |= data.startswith(b"POST /locks/busy/")
                if data.startswith(b"DELETE /locks/held/"):
                    self.has_released.set()
                writer.write(data)


async def main(folder: str, redlockd: str, *drivers: str) -> bool:
    async with Processes() as processes:
        _, url = await processes.start_gateway(redlockd, await processes.start_nodes(redlockd, folder))

        async def test(number: int, driver: str) -> bool:
            await asyncio.sleep(number)  # Drivers that all start at once would fill the processor.
            balancer, busy = Balancer(), [f"busy/{number}/{index}" for index in range(WAITERS)]
            sets = [
                f"{url}/locks?key={'&key='.join(busy[first : first + 10])}&{LEADER}-{number}-{first}"
                for first in range(0, WAITERS, 10)
            ]
            for rival in sets:
                await call("POST", f"{rival}&ttl=5m")
            common = {"servers": f"http://127.0.0.1:{await balancer.open(int(url.rpartition(':')[2]))}", "ttl": TTL}
            cases: list[Case] = [{"name": f"held/{number}/{index}", "work": WORK, **common} for index in range(LEASES)]
            cases += [{"name": key, "delay": DELAY, "work": 0, **common} for key in busy]
            running = asyncio.ensure_future(run_driver(processes, driver, cases))
            with suppress(TimeoutError):  # A client that has lost all leases may have no connection for a release.
                await asyncio.wait_for(balancer.has_released.wait(), 2 * WORK / 1000)
            balancer.has_released.set()
            for rival in sets:
                await call("DELETE", rival)
            results = Counter(f"{name.split('/')[0]} {outcome['result']}" for name, outcome in (await running).items())
            has_passed = results == {"held done": LEASES, "busy done": WAITERS}
            print("ok  " if has_passed else "FAIL", f"behind a slow balancer, {dict(results)}:", driver)
            return has_passed

        return all(await asyncio.gather(*(test(number, driver) for number, driver in enumerate(drivers))))


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as scratch:
        sys.exit(not asyncio.run(main(scratch, *sys.argv[1:])))
