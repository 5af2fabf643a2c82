#!/usr/bin/env python3
"""Tests that each awkward key is the same lock for the command and for all clients, alone and in a set.

    keys.py REDLOCKD DRIVER...

Each DRIVER is the command of a conformance driver, as one argument. Each holder takes all keys of
clients/conformance/keys.json under a prefix of its own. Then the command and every driver try to get them.
"""

from __future__ import annotations

import asyncio
import json
import shlex
import sys
import tempfile
from asyncio.subprocess import PIPE
from pathlib import Path

from failover import Processes, call
from hand_over import Case, output_of

KEYS: list[str] = json.loads((Path(__file__).resolve().parents[3] / "clients/conformance/keys.json").read_bytes())
CONTENDED = 121


def under(prefix: str) -> list[str]:
    return [f"{prefix}/{key}" for key in KEYS]


async def main(folder: str, redlockd: str, *drivers: str) -> None:
    async with Processes() as processes:
        _, url = await processes.start_gateway(redlockd, await processes.start_nodes(redlockd, folder))

        async def lock(key: str, wait: str) -> int:
            """Takes a lock with the command, keeps it, and returns the exit code."""
            options = "--quiet", "--keep", "--ttl=5m", "--server", url
            return await (await processes.start(redlockd, "lock", key, wait, *options)).wait()

        async def drive(driver: str, cases: list[Case], result: str, **fields: int) -> None:
            table = Path(folder, "cases.json")
            table.write_text(json.dumps([dict(case, servers=url, ttl=300_000, work=0, **fields) for case in cases]))
            outcomes = json.loads(await output_of(await processes.start(*shlex.split(driver), str(table), stdout=PIPE)))
            for case in cases:
                outcome = outcomes[case["name"]]
                assert outcome["result"].startswith(result), (driver, case, outcome)

        held = under("command")
        for key in held:
            assert await lock(key, "--wait=30s") == 0, key
        for number, driver in enumerate(drivers):
            alone, members = under(f"alone-{number}"), under(f"set-{number}")
            cases: list[Case] = [{"name": "set", "keys": members}, *({"name": key} for key in alone)]
            # A lease that is handed over outlives its driver.
            await drive(driver, cases, "done", wait=30_000, hand_over=0)
            held += alone + members
        listed = {state["key"] for state in (await call("GET", f"{url}/locks?limit=1000"))["locks"]}
        assert listed == set(held), listed ^ set(held)

        for key in held:
            assert await lock(key, "--no-wait") == CONTENDED, key
        print(f"ok   excluded from {len(held)} locks: redlockd lock")
        for number, driver in enumerate(drivers):
            await drive(driver, [{"name": key} for key in held], "locked", wait=0)
            sets = [{"name": key, "keys": [key, f"free-{number}/{key}"]} for key in held]
            await drive(driver, sets, "locked", wait=0)
            print(f"ok   excluded from {len(held)} locks, alone and in a set:", driver)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as scratch:
        asyncio.run(main(scratch, *sys.argv[1:]))
