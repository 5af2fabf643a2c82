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
from asyncio.subprocess import DEVNULL, PIPE

from failover import LEADER, Links, Processes, call, node_options
from hand_over import output_of, run_driver
from ports import free_port  # failover has put its folder on the path

COMMAND = "redlockd lock"


class Counter(Links):
    """A proxy that counts its connections."""

    def __init__(self) -> None:
        self.connections = 0

    async def serve(self, node: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        await super().serve(node, reader, writer)


async def logged_holder(audit: asyncio.StreamReader, key: str, outcome: str, rival_token: int) -> object:
    """Returns the owner and the fencing token in the next such audit entry that is not the rival's."""
    while True:
        entry = json.loads(await asyncio.wait_for(audit.readline(), 30))
        if (entry["key"], entry["outcome"]) == (key, outcome) and entry.get("fencing_token") != rival_token:
            return entry.get("owner"), entry.get("fencing_token")


async def main(folder: str, redlockd: str, *drivers: str) -> bool:
    async with Processes() as processes:
        nodes, port = await processes.start_nodes(redlockd, folder), free_port()
        serve = ["env", "XDG_STATE_HOME=/dev/null", redlockd, f"--listen=127.0.0.1:{port}", "--audit"]
        gateway = await processes.start(*serve, *node_options(nodes), stdout=PIPE, stderr=DEVNULL)
        url = f"http://127.0.0.1:{port}"
        audit = gateway.stdout
        assert audit
        await call("GET", f"{url}/readyz")

        async def lock(driver: str, key: str, server: str) -> None:
            if driver == COMMAND:
                command = [redlockd, "lock", "--quiet", "--server", server, key, "--", "echo"]
                await output_of(await processes.start(*command, stdout=PIPE))
            else:
                case = {"name": key, "servers": server, "ttl": 30_000, "work": 0}
                assert (await run_driver(processes, driver, [case]))[key]["result"] == "done"

        async def test(number: int, driver: str) -> bool:
            key, counter = f"busy/{number}", Counter()
            token = (await call("POST", f"{url}/locks/{key}?{LEADER}&ttl=5m"))["fencing_token"]
            running = asyncio.ensure_future(lock(driver, key, f"http://127.0.0.1:{await counter.open(port)}"))
            await call("GET", f"{url}/locks/{key}", lambda lock: lock.get("waiters"))
            connections = counter.connections
            await call("DELETE", f"{url}/locks/{key}?{LEADER}&fencing_token={token}")
            await running
            granted = await logged_holder(audit, key, "granted", token)
            is_named = granted == await logged_holder(audit, key, "released", token)
            has_passed = connections == 1 and is_named
            print("ok  " if has_passed else "FAIL", f"connections: {connections}, release named: {is_named}:", driver)
            return has_passed

        return all([await test(number, driver) for number, driver in enumerate([*drivers, COMMAND])])


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as scratch:
        sys.exit(not asyncio.run(main(scratch, *sys.argv[1:])))
