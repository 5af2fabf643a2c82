#!/usr/bin/env python3
"""Tests that a client that only waits has one connection, and that the audit log names the holder that releases.

    lone_waiter.py REDLOCKD DRIVER...

Each DRIVER is the command of a conformance driver, as one argument. The command `redlockd lock` is tested too.
"""

from __future__ import annotations

import asyncio
import json
import sys
import tempfile
from asyncio.subprocess import DEVNULL
from pathlib import Path

from failover import LEADER, Links, Processes, call, free_port, node_options
from hand_over import output_of, run_driver

COMMAND = "redlockd lock"


class Counter(Links):
    """A proxy that counts its connections."""

    def __init__(self):
        self.connections = 0

    async def serve(self, node, reader, writer):
        self.connections += 1
        await super().serve(node, reader, writer)


async def releases_of(audit: Path, key: str) -> list[dict]:
    """Returns the audit entries of the releases of a lock, once there are two."""
    while True:
        entries = [json.loads(line) for line in audit.read_text().split("\n")[:-1]]
        if len(releases := [entry for entry in entries if (entry["key"], entry["event"]) == (key, "release")]) == 2:
            return releases
        await asyncio.sleep(0.05)


async def main(folder: str, redlockd: str, *drivers: str) -> bool:
    async with Processes() as processes:
        nodes, port, audit = await processes.start_nodes(redlockd, folder), free_port(), Path(folder, "audit.log")
        options = [f"--listen=127.0.0.1:{port}", f"--audit={audit}", *node_options(nodes)]
        await processes.start("env", "XDG_STATE_HOME=/dev/null", redlockd, *options, stderr=DEVNULL)
        url = f"http://127.0.0.1:{port}"
        await call("GET", f"{url}/readyz")

        async def lock(driver: str, key: str, server: str) -> None:
            if driver == COMMAND:
                command = [redlockd, "lock", "--quiet", "--server", server, key, "--", "echo"]
                await output_of(await processes.start(*command, stdout=asyncio.subprocess.PIPE))
            else:
                case = {"name": key, "servers": server, "ttl": 30_000, "work": 0}
                assert (await run_driver(processes, driver, [case]))[key]["result"] == "done"

        async def test(number: int, driver: str) -> bool:
            key, counter = f"busy/{number}", Counter()
            await call("POST", f"{url}/locks/{key}?{LEADER}&ttl=5m")
            running = asyncio.ensure_future(lock(driver, key, f"http://127.0.0.1:{await counter.open(port)}"))
            await call("GET", f"{url}/locks/{key}", lambda lock: lock.get("waiters"))
            connections = counter.connections
            await call("DELETE", f"{url}/locks/{key}?{LEADER}")
            await running
            release = (await asyncio.wait_for(releases_of(audit, key), 30))[1]
            is_named = bool(release.get("owner") and release.get("fencing_token"))
            has_passed = connections == 1 and is_named
            print("ok  " if has_passed else "FAIL", f"connections: {connections}, release named: {is_named}:", driver)
            return has_passed

        return all([await test(number, driver) for number, driver in enumerate([*drivers, COMMAND])])


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as scratch:
        sys.exit(not asyncio.run(main(scratch, *sys.argv[1:])))
