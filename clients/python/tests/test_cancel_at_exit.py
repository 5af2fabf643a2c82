"""The exit of a process waits for the release of a granted lease, and for no other."""

from __future__ import annotations

import pytest
from conftest import run_program

import redlockd

# Holds back all releases until the program ends, as a slow network would.
LATE_RELEASES = """
import asyncio, atexit, logging, threading, time, redlockd
logging.disable()
locks, ending, send = redlockd.Client(ttl=300), threading.Event(), redlockd._gateways.Gateways.send
def send_late(gateways, gateway, request, abort):
    if request.method == "DELETE":
        ending.wait()
        time.sleep(0.2)
    return send(gateways, gateway, request, abort)
redlockd._gateways.Gateways.send = send_late
redlockd._release.RESPONSE_TIMEOUT = 3600
"""
NO_TIMEOUT = "redlockd._exit.RELEASE_TIMEOUT = 3600\n"

CANCELLED_HOLDERS = """
async def hold(lock, granted):
    async with lock:
        granted.set()
        await asyncio.sleep(3600)
async def main():
    tasks = []
    for lock in locks.lock("a"), locks.lock("b", shared=True), locks.lock("c", limit=2), locks.lock("d", "e"):
        tasks.append(asyncio.create_task(hold(lock, granted := asyncio.Event())))
        await granted.wait()
    for task in tasks:
        task.cancel()
asyncio.run(main())
"""

CANCELLED_ACQUIRE = """
async def main():
    task = asyncio.create_task(locks.lock("a").aacquire())
    await asyncio.sleep(0)
    task.cancel()
asyncio.run(main())
"""

FAILED_ACQUIRE = """
import contextlib, socket
with socket.socket() as closed, contextlib.suppress(redlockd.Unavailable):
    closed.bind(("127.0.0.1", 0))
    redlockd.Client(f"http://127.0.0.1:{closed.getsockname()[1]}").lock("a", wait=0).acquire()
"""


def test_tasks_that_are_cancelled_just_before_the_exit_release_their_locks(address: str) -> None:
    run_program(LATE_RELEASES + NO_TIMEOUT + CANCELLED_HOLDERS + "atexit.register(ending.set)", address)
    locks = redlockd.Client(address)
    assert [*locks.list(), *locks.list(semaphores=True)] == []


def test_the_exit_gives_up_on_a_release_that_hangs(address: str) -> None:
    run_program(LATE_RELEASES + CANCELLED_HOLDERS, address)
    assert redlockd.Client(address).get("a").state == "held"


@pytest.mark.parametrize("program", [CANCELLED_ACQUIRE, FAILED_ACQUIRE], ids=["cancelled", "failed"])
def test_the_exit_does_not_wait_for_the_cleanup_of_an_acquire(program: str, address: str) -> None:
    run_program(LATE_RELEASES + NO_TIMEOUT + program, address)
