#!/usr/bin/env python3
"""Tests that a standby gets a free lock soon although its gateway is frozen, or cut from its nodes, and that a frozen
standby soon leaves the queue.

    failover.py REDLOCKD DRIVER...

Each DRIVER is the command of a conformance driver, as one argument. All standbys wait at the same time, each for a lock
of its own, with a faulty gateway first in its list and a healthy one second. The frozen ones have only the healthy one.
"""

from __future__ import annotations

import asyncio
import json
import shlex
import signal
import sys
import tempfile
import time
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any
from urllib.request import ProxyHandler, Request, build_opener

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "support"))
from ports import free_port

TTL_SECONDS = 3
# The clients promise the TTL plus 8 s. This limit leaves room for a busy machine, but not for a request of 50 s.
LIMIT_SECONDS = 25
SETUP_SECONDS = 30
LEADER = "lease_id=the-lease-of-the-leader-0123456789"


class Links:
    """TCP proxies between one gateway and the nodes. Once they are cut, they drop all data."""

    is_cut = False

    async def open(self, node: int) -> int:
        """Starts a proxy to the port of a node, and returns its own port."""
        server = await asyncio.start_server(partial(self.serve, node), "127.0.0.1", 0)
        return int(server.sockets[0].getsockname()[1])

    async def serve(self, node: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError, asyncio.CancelledError):
            node_reader, node_writer = await asyncio.open_connection("127.0.0.1", node)
            await asyncio.gather(self.copy(reader, node_writer), self.copy(node_reader, writer))

    async def copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while data := await reader.read(65536):
            if not self.is_cut:
                writer.write(data)
        writer.close()


class Processes(AsyncExitStack):
    """Starts processes, and kills them at the end of the block."""

    async def start(self, *command: str, stdout: int = DEVNULL, stderr: int | None = None) -> Process:
        process = await asyncio.create_subprocess_exec(*command, stdout=stdout, stderr=stderr)
        self.push_async_callback(self.kill, process)
        return process

    async def kill(self, process: Process) -> None:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()

    async def start_nodes(self, redlockd: str, folder: str) -> list[int]:
        """Starts three Redis servers that may vote at once, and returns their ports."""
        nodes = [free_port() for _ in range(3)]
        for port in nodes:
            await self.start("redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", "", "--dir", folder)
        init = await self.start(redlockd, "init", f"--wait={SETUP_SECONDS}s", *node_options(nodes))
        assert await init.wait() == 0, "redlockd init has failed"
        return nodes

    async def start_gateway(self, redlockd: str, nodes: list[int]) -> tuple[Process, str]:
        """Starts a gateway, and returns it with its URL when it is ready."""
        address = f"127.0.0.1:{free_port()}"
        # A note about Redis would keep an embedded gateway from starting in this directory.
        command = ["env", "XDG_STATE_HOME=/dev/null", redlockd, "--listen", address, *node_options(nodes)]
        process = await self.start(*command, stderr=DEVNULL)
        await call("GET", f"http://{address}/readyz")
        return process, f"http://{address}"


def node_options(nodes: list[int]) -> list[str]:
    return ["--node-timeout=1s", *(f"--node=n{index}=redis://127.0.0.1:{port}" for index, port in enumerate(nodes))]


async def call(method: str, url: str, until: Callable[[Any], object] = lambda _: True) -> Any:
    """Retries a request until it succeeds with a body that satisfies `until`, and returns that body."""

    def send() -> Any:
        with build_opener(ProxyHandler({})).open(Request(url, method=method), timeout=5) as response:
            return json.load(response)

    deadline = time.monotonic() + SETUP_SECONDS
    while True:
        try:
            if until(last := await asyncio.to_thread(send)):
                return last
        except OSError as error:
            last = error
        assert time.monotonic() < deadline, f"{method} {url}: {last}"
        await asyncio.sleep(0.05)


async def take_over(name: str, standby: Process, key: str, healthy: str) -> bool:
    """Releases the leader's lock, prints when the standby has used it, and returns whether that was in time."""
    await call("DELETE", f"{healthy}/locks/{key}?{LEADER}")
    freed = time.monotonic()
    output, _ = await asyncio.wait_for(standby.communicate(), 90)
    took = time.monotonic() - freed
    outcome = json.loads(output.splitlines()[-1])[key]
    has_passed: bool = outcome["result"] == "done" and took < LIMIT_SECONDS
    print("ok  " if has_passed else "FAIL", f"{took:4.1f} s  {name}", "" if has_passed else outcome)
    return has_passed


async def drop_out(name: str, standby: Process, key: str, healthy: str) -> bool:
    """Freezes a standby, and prints when its request has left the queue. Fails if that takes a request of 50 s."""
    standby.send_signal(signal.SIGSTOP)
    frozen = time.monotonic()
    await call("GET", f"{healthy}/locks/{key}", until=lambda lock: not lock.get("waiters"))
    print("ok  ", f"{time.monotonic() - frozen:4.1f} s  {name}")
    return True


async def main(folder: str, redlockd: str, *drivers: str) -> bool:
    async with Processes() as processes:
        nodes, links = await processes.start_nodes(redlockd, folder), Links()
        _, healthy = await processes.start_gateway(redlockd, nodes)
        frozen_process, frozen = await processes.start_gateway(redlockd, nodes)
        _, cut = await processes.start_gateway(redlockd, [await links.open(node) for node in nodes])

        async def stand_by(name: str, driver: str, key: str, *servers: str) -> tuple[str, Process, str]:
            await call("POST", f"{healthy}/locks/{key}?ttl=5m&{LEADER}")
            case = {"name": key, "servers": ",".join(servers), "ttl": TTL_SECONDS * 1000, "work": 0}
            table = Path(folder, f"{key}.json")
            table.write_text(json.dumps([case]))
            standby = await processes.start(*shlex.split(driver), str(table), stdout=PIPE)
            await call("GET", f"{servers[0]}/locks/{key}", until=lambda lock: lock.get("waiters"))
            return name, standby, key

        # One after the other, because a standby whose first request is slow would leave its gateway before the fault.
        standbys = [
            await stand_by(f"{fault}: {driver}", driver, f"{fault}-{index}", faulty, healthy)
            for index, driver in enumerate(drivers)
            for fault, faulty in (("frozen", frozen), ("cut", cut))
        ]
        dead = [
            await stand_by(f"frozen standby: {driver}", driver, f"dead-{index}", healthy)
            for index, driver in enumerate(drivers)
        ]
        frozen_process.send_signal(signal.SIGSTOP)
        links.is_cut = True
        print(f"Takeover with a TTL of {TTL_SECONDS} s (promised: {TTL_SECONDS + 8} s, limit here: {LIMIT_SECONDS} s)")
        results = await asyncio.gather(
            *(take_over(*standby, healthy) for standby in standbys), *(drop_out(*standby, healthy) for standby in dead)
        )
    return all(results)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as scratch:
        sys.exit(not asyncio.run(main(scratch, *sys.argv[1:])))
