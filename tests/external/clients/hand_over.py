#!/usr/bin/env python3
"""Tests that a lease goes from the command through all clients with one token, and excludes a waiter until the end.

    hand_over.py REDLOCKD DRIVER...

Each DRIVER is the command of a conformance driver, as one argument. Each takes over a lock, a reader, a slot and a set,
and hands them on. Then four drivers release one each. A second taker is kept out while the first works, and continues
the lease when that one is killed.
"""

from __future__ import annotations

import asyncio
import json
import shlex
import sys
import tempfile
from asyncio.subprocess import PIPE, Process
from itertools import cycle
from typing import Any

from failover import Processes, call

Case = dict[str, Any]
SET_ID = "the-lease-of-the-set-0123456789"


async def output_of(process: Process) -> str:
    output, _ = await asyncio.wait_for(process.communicate(), 60)
    assert process.returncode == 0, output
    return output.decode()


async def run_driver(processes: Processes, driver: str, cases: list[Case]) -> Case:
    """Runs a table of cases, and returns their outcomes by name."""
    with tempfile.NamedTemporaryFile("w") as table:
        json.dump(cases, table)
        table.flush()
        outcomes: Case = json.loads(
            await output_of(await processes.start(*shlex.split(driver), table.name, stdout=PIPE))
        )
    return outcomes


async def main(folder: str, redlockd: str, *drivers: str) -> None:
    async with Processes() as processes:
        _, url = await processes.start_gateway(redlockd, await processes.start_nodes(redlockd, folder))

        async def lock(*arguments: str) -> Process:
            return await processes.start(redlockd, "lock", "--quiet", "--server", url, *arguments, stdout=PIPE)

        async def keep(*arguments: str) -> str:
            return await output_of(await lock(*arguments, "--keep", "--ttl=5m"))

        async def drive(driver: str, cases: list[Case], **fields: int) -> Case:
            table = [dict(case, servers=url, ttl=30_000, work=0, **fields) for case in cases]
            outcomes = await run_driver(processes, driver, table)
            for case in cases:
                outcome = outcomes[case["name"]]
                actual = outcome["result"], outcome.get("token"), outcome.get("slot")
                assert actual == ("done", case["holder"]["fencing_token"], case["holder"].get("slot")), (
                    driver,
                    outcome,
                )
            return outcomes

        async def start_waiter(case: Case) -> Process:
            """Starts a command that waits for the lock of a case, and notes who holds that lock."""
            limit = ["--limit=2"] if "limit" in case else []
            waiter = await lock(case["name"], *limit, "--", "printenv", "REDLOCKD_FENCING_TOKEN")
            address = f"{url}/{'semaphores' if limit else 'locks'}/{case['name']}"
            state = await call("GET", address, until=lambda state: state.get("waiters"))
            case["holder"] = max(state.get("holders") or [state["holder"]], key=lambda holder: holder["fencing_token"])
            return waiter

        async def compete(key: str, first: str, second: str) -> None:
            case: Case = {"name": key, "take_over": await keep(key), "servers": url, "ttl": 9000, "work": 0}
            token = (await call("GET", f"{url}/locks/{key}"))["holder"]["fencing_token"]
            with tempfile.NamedTemporaryFile("w") as table:
                json.dump([{**case, "work": 300_000}], table)
                table.flush()
                worker = await processes.start(*shlex.split(first), table.name)
                guards = await call("GET", f"{url}/locks?prefix={key}/", until=lambda page: page["locks"])
            assert case["take_over"].strip() not in json.dumps(guards)
            outcome = (await run_driver(processes, second, [{**case, "wait": 500}]))[key]
            assert outcome["result"].startswith("locked"), (first, second, outcome)
            await processes.kill(worker)
            outcome = (await run_driver(processes, second, [case]))[key]
            assert (outcome["result"], outcome.get("token")) == ("done", token), (first, second, outcome)
            assert not (await call("GET", f"{url}/locks?prefix={key}"))["locks"], second
            print(f"ok   waits for a taker of '{first}', and continues after its crash:", second)

        pairs = enumerate(zip(drivers, [*drivers[1:], drivers[0]]))
        await asyncio.gather(*(compete(f"twice-{number}", *pair) for number, pair in pairs))

        await keep("slot", "--limit=2")  # The clients must not report the number of this slot.
        await call("POST", f"{url}/locks?key=set&key=member&ttl=5m&lease_id={SET_ID}")
        cases: list[Case] = [
            {"name": "lock", "take_over": await keep("lock")},
            {"name": "reader", "shared": True, "take_over": await keep("reader", "--shared")},
            {"name": "slot", "limit": 2, "take_over": await keep("slot", "--limit=2")},
            {"name": "set", "keys": ["set", "member"], "take_over": SET_ID},
        ]
        waiters = [await start_waiter(case) for case in cases]
        for driver in drivers:
            outcomes = await drive(driver, cases, hand_over=0)
            for case in cases:
                handed = outcomes[case["name"]]["hand_over"]
                assert handed == {"result": case["take_over"].strip(), "is_held": False}, (driver, handed)
            print("ok   taken over and handed on:", driver)
        for case, waiter, driver in zip(cases, waiters, cycle(reversed(drivers))):
            assert waiter.returncode is None, f"the waiter has got the {case['name']} too early"
            await drive(driver, [case])
            assert int(await output_of(waiter)) > case["holder"]["fencing_token"]
            print(f"ok   the waiter follows the {case['name']} of:", driver)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as scratch:
        asyncio.run(main(scratch, *sys.argv[1:]))
