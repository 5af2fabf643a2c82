#!/usr/bin/env python3
"""Tests a client while many of its calls fail.

    outage.py [--only TEXT] REDLOCKD DRIVER...

No client has a circuit breaker. These tests guard what one would put at risk: cleanups, queue positions, and healthy
calls among failing ones.

Each DRIVER is the command of a conformance driver that accepts `-` as its table, as one argument.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import shlex
import sys
import tempfile
import time
import traceback
import uuid
from asyncio.subprocess import PIPE
from collections.abc import Awaitable, Callable

from failover import Processes
from outage_harness import (
    LONG,
    Program,
    Request,
    Stalls,
    cut,
    forward,
    hang,
    indeterminate,
    lose_response,
    no_quorum,
    problem,
    until,
)

Test = Callable[[Program], Awaitable[None]]
TESTS: list[Test] = []
CONCURRENCY = 10
TIMEOUT_SECONDS = 60
MAX_RUNS = 3
# After this time a failing test only waits for its timeout, so a later stall is no excuse.
FAULT_SECONDS = 20
# A wait in ms that is too short for a retry after Retry-After, so the first failure ends the call.
SHORT = 500


def test(function: Test) -> Test:
    TESTS.append(function)
    return function


async def name_the_key(request: Request) -> bytes:
    return problem("no_quorum", f"This response is for {request.key}.")


async def expect_own_responses(program: Program, group: str) -> None:
    """Checks that calls which meet `name_the_key` have sent their last attempts themselves."""
    for number, outcome in enumerate(await program.expect(group, "unavailable")):
        assert f"for {group}/{number}." in outcome["error"], outcome


async def start_standbys(program: Program, count: int, wait: int = LONG) -> None:
    await program.as_rival("POST", "standby", count)
    program.start("standby", count, wait=wait)
    await until(lambda: len(program.long_polls("standby")) == count)


async def cut_standbys(program: Program) -> None:
    polls = program.long_polls("standby")
    for poll in polls:
        poll.connection.close()
    await until(lambda: all(poll.is_over for poll in polls))


@test
async def grants_whose_responses_are_lost_are_released(program: Program) -> None:
    program.faults["POST", "lost"] = lose_response
    program.start("lost", 16, wait=2000)
    await program.expect("lost", "unavailable")
    await program.until_locked("lost", 0)


@test
async def cancelled_grants_are_released_before_the_program_ends(program: Program) -> None:
    program.faults["POST", "lost"] = lose_response
    program.start("lost", 4, cancel=LONG)
    await program.until_locked("lost", 4)
    program.faults["POST", "lost"] = hang
    await program.start_failing(cancel=LONG)
    await program.cancel("lost")
    await program.cancel("failing")
    await program.exit()
    await program.until_locked("lost", 0)


@test
async def standbys_whose_polls_are_cut_stay_in_the_queue(program: Program) -> None:
    await start_standbys(program, 4)
    await program.start_failing()
    before = len(program.requests("POST", "standby"))
    await cut_standbys(program)
    await until(lambda: len(program.long_polls("standby")) == 4)
    assert all(request.is_long_poll for request in program.requests("POST", "standby")[before:])
    await program.as_rival("DELETE", "standby", 4)
    await program.expect("standby", "done")


@test
async def standbys_send_their_own_requests(program: Program) -> None:
    await start_standbys(program, 4, wait=8000)
    program.faults["POST", "standby"] = name_the_key
    await cut_standbys(program)
    await program.start_failing()
    await expect_own_responses(program, "standby")


@test
async def single_tries_are_granted_right_after_an_outage(program: Program) -> None:
    await program.add_address()
    await program.start_failing()
    program.faults.clear()
    program.start("try", 4, wait=0)
    await program.expect("try", "done")


@test
async def no_call_fails_on_a_response_from_before_it_began(program: Program) -> None:
    await program.start_failing()
    program.faults.clear()
    program.start("next", 4, wait=SHORT)
    await program.expect("next", "done")


@test
async def the_first_call_after_a_restart_is_granted(program: Program) -> None:
    program.faults["POST", "failing"] = cut
    program.start("failing", 12, wait=SHORT)
    await program.expect("failing", "unavailable")
    program.start("next", 1, wait=SHORT)
    await program.expect("next", "done")


@test
async def calls_that_have_ended_do_not_affect_later_ones(program: Program) -> None:
    await program.start_failing(cancel=LONG)
    await program.cancel("failing")
    program.faults["POST", "next"] = name_the_key
    program.start("next", 6, wait=SHORT)
    await expect_own_responses(program, "next")


@test
async def one_failing_key_does_not_affect_others(program: Program) -> None:
    await program.start_failing(indeterminate, keys=[f"{program.prefix}failing/0"], shared=True)
    await expect_no_effect(program)


@test
async def failing_short_ttls_do_not_affect_longer_ones(program: Program) -> None:
    await program.start_failing(indeterminate, ttl=1000)
    await expect_no_effect(program)


@test
async def cut_long_polls_do_not_affect_free_locks(program: Program) -> None:
    await start_standbys(program, 12)
    program.faults["POST", "standby"] = cut
    await cut_standbys(program)
    await until(lambda: len(program.requests("POST", "standby")) >= 12 * 6)
    await expect_no_effect(program)


async def expect_no_effect(program: Program) -> None:
    """Checks that further calls fail or succeed by their own requests."""
    program.faults["POST", "other"] = name_the_key
    program.start("other", 4, wait=SHORT)
    await expect_own_responses(program, "other")
    program.start("healthy", 4, wait=SHORT)
    await program.expect("healthy", "done")


@test
async def an_error_has_the_detail_and_names_no_other_lock(program: Program) -> None:
    await program.start_failing()
    program.faults["POST", "next"] = no_quorum
    program.start("next", 8, wait=SHORT)
    for number, outcome in enumerate(await program.expect("next", "unavailable")):
        assert outcome["error"].removeprefix(f"{program.prefix}next/{number}: ") == "The nodes do not respond.", outcome


@test
async def a_silent_gateway_costs_one_attempt_beyond_the_wait(program: Program) -> None:
    program.faults["POST", "next"] = program.faults["DELETE", "next"] = hang
    await program.start_failing(hang)
    program.start("next", 8, wait=SHORT)
    await program.expect("next", "unavailable")
    keys = [request.key for request in program.requests("POST", "next")]
    assert 0 < len(keys) == len(set(keys)), keys


@test
async def cancelled_requests_do_not_block_the_recovery(program: Program) -> None:
    await program.start_failing()
    program.faults["POST", "cancelled"] = hang
    program.start("cancelled", 12, cancel=LONG)
    await until(lambda: program.requests("POST", "cancelled"))
    await program.cancel("cancelled")
    program.faults.clear()
    program.start("next", 1, wait=SHORT)
    await program.expect("next", "done")


@test
async def slow_grants_after_an_outage_are_accepted(program: Program) -> None:
    async def slowly(request: Request) -> bytes:
        response, _ = await asyncio.gather(forward(request), asyncio.sleep(1.3))
        return response

    await program.start_failing()
    program.faults["POST", "failing"] = program.faults["POST", "next"] = slowly
    program.start("next", 6, wait=10_000)
    await program.expect("next", "done")


@test
async def single_tries_do_not_wait_for_a_slow_response_to_another(program: Program) -> None:
    async def when_all_have_arrived(request: Request) -> bytes:
        await until(lambda: len(program.requests("POST", "try")) >= 12)
        return await forward(request)

    await program.start_failing()
    program.faults["POST", "try"] = when_all_have_arrived
    program.start("try", 12, wait=0)
    await program.expect("try", "done")


@test
async def many_failing_keys_do_not_affect_single_tries(program: Program) -> None:
    await program.start_failing(count=24)
    program.faults["POST", "other"] = name_the_key
    program.start("other", 4, wait=0)
    await expect_own_responses(program, "other")
    program.start("healthy", 1, wait=0)
    await program.expect("healthy", "done")


@test
async def many_failing_keys_do_not_affect_a_rare_call_that_waits(program: Program) -> None:
    await program.start_failing(count=24)
    program.start("healthy", 1, wait=SHORT)
    await program.expect("healthy", "done")


@test
async def a_stream_of_new_failing_keys_does_not_affect_calls_that_wait(program: Program) -> None:
    await program.start_failing(count=24)
    for _ in range(4):
        for _ in range(10):
            program.start("failing", 1, wait=5000)
            await asyncio.sleep(0.1)
        program.start("healthy", 1, wait=SHORT)
        await program.expect("healthy", "done")


@test
async def leases_are_renewed_handed_over_and_released_among_failures(program: Program) -> None:
    async def fail_twice(request: Request) -> bytes:
        return await (cut if len(program.requests("DELETE", "released")) <= 2 else forward)(request)

    program.faults["DELETE", "released"] = fail_twice
    program.start("renewed", 1, ttl=5000, work=6000)
    program.start("handed", 1, work=5000, hand_over=0)
    program.start("released", 1, work=5000)
    await program.start_failing()
    await program.expect("renewed", "done")
    [handed] = await program.expect("handed", "done")
    assert not handed["hand_over"]["is_held"]
    await program.expect("released", "done")
    await program.until_locked("released", 0)


@test
async def a_lost_grant_is_released_although_the_first_release_fails(program: Program) -> None:
    async def fail_once(request: Request) -> bytes:
        return await (cut if len(program.requests("DELETE", "lost")) == 1 else forward)(request)

    await program.start_failing()
    program.faults["POST", "lost"], program.faults["DELETE", "lost"] = lose_response, fail_once
    program.start("lost", 1, wait=0)
    await program.expect("lost", "unavailable")
    await program.until_locked("lost", 0)


async def run_once(test: Test, driver: str, gateway: str) -> str | None:
    """Runs a test with a new process of the driver, and returns its failure."""
    with tempfile.TemporaryFile("w+") as log:
        process = await asyncio.create_subprocess_exec(*shlex.split(driver), "-", stdin=PIPE, stdout=PIPE, stderr=log)
        try:
            program = Program(process, gateway, f"{uuid.uuid4().hex[:12]}/")
            await program.add_address()
            await asyncio.wait_for(test(program), TIMEOUT_SECONDS)
        except (AssertionError, TimeoutError, ValueError):
            log.seek(0)
            return traceback.format_exc() + log.read()[-1000:]
        finally:
            await Processes().kill(process)
    return None


async def run(test: Test, driver: str, gateway: str, stalls: Stalls) -> bool:
    """Prints the result of a test, and returns whether it has passed. Repeats a run that failed during a stall."""
    name = f"{test.__name__.replace('_', ' ')}: {driver}"
    for _ in range(MAX_RUNS):
        began = time.monotonic()
        failure = await run_once(test, driver, gateway)
        if not failure or not stalls.has_stalled_between(began, began + FAULT_SECONDS):
            break
        print(f"slow {name}\n{failure}")
    print(f"FAIL {name}\n{failure}" if failure else f"ok   {name}")
    return not failure


async def main(folder: str, redlockd: str, drivers: list[str], tests: list[Test]) -> bool:
    async with Processes() as processes:
        _, gateway = await processes.start_gateway(redlockd, await processes.start_nodes(redlockd, folder))
        runs, stalls = itertools.product(tests, drivers), Stalls()
        processes.callback(asyncio.create_task(stalls.watch(gateway)).cancel)

        async def work(delay: float) -> bool:
            await asyncio.sleep(delay)  # Drivers that all start at once would fill the processor.
            return all([await run(test, driver, gateway, stalls) for test, driver in runs])

        return all(await asyncio.gather(*(work(0.3 * worker) for worker in range(CONCURRENCY))))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Test clients while many of their calls fail.")
    parser.add_argument("--only", default="", metavar="TEXT", help="run only the tests with this text in their name")
    parser.add_argument("redlockd")
    parser.add_argument("driver", nargs="+")
    arguments = parser.parse_args()
    chosen = [each for each in TESTS if arguments.only.replace(" ", "_") in each.__name__]
    if not chosen:
        parser.error(f"no test has {arguments.only!r} in its name")
    with tempfile.TemporaryDirectory() as scratch:
        sys.exit(not asyncio.run(main(scratch, arguments.redlockd, arguments.driver, chosen)))
