"""Locks in coroutines: a lost lock cancels the task, and a cancelled task leaves no lock behind."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Coroutine
from typing import Any

import pytest
from conftest import RealGateway

import redlockd
from redlockd.testing import FakeGateway


def run(work: Coroutine[Any, Any, None]) -> None:
    asyncio.run(asyncio.wait_for(work, 20))


def test_a_lost_lock_cancels_the_task(gateway: FakeGateway | RealGateway, locks: redlockd.Client) -> None:
    async def main() -> None:
        start = time.monotonic()
        threading.Timer(1.2, gateway.take, ["service"]).start()
        with pytest.raises(redlockd.Lost, match="an operator has taken it"):
            async with locks.lock("service", ttl=6):
                await asyncio.sleep(10)
        assert time.monotonic() - start < 3
        await asyncio.sleep(0)  # The task is not cancelled any more.

    run(main())


def test_another_cancellation_stays_one(gateway: FakeGateway | RealGateway, locks: redlockd.Client) -> None:
    async def use() -> None:
        async with locks.lock("cancelled"):
            await asyncio.sleep(10)

    async def main() -> None:
        task = asyncio.ensure_future(use())
        while (await locks.aget("cancelled")).state != "held":  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert (await locks.aget("cancelled")).state == "free"

    run(main())


def test_a_busy_event_loop_does_not_lose_the_lock(locks: redlockd.Client) -> None:
    async def main() -> None:
        async with locks.lock("busy loop", ttl=1) as lease:
            time.sleep(2)  # noqa: ASYNC251
            lease.check()

    run(main())


@pytest.mark.busy
def test_cancelled_waits_leave_nothing_behind(shared_gateway: RealGateway) -> None:
    locks = redlockd.Client(shared_gateway.url)

    async def wait(delay: float) -> None:
        async with asyncio_timeout(delay), locks.lock("popular", ttl=10):
            pass

    async def main() -> None:
        async with locks.lock("popular"):
            waits = [asyncio.ensure_future(wait(0.3 + number / 1000)) for number in range(500)]
            await asyncio.sleep(0.5)
        outcomes = await asyncio.gather(*waits, return_exceptions=True)
        assert {type(outcome) for outcome in outcomes} <= {type(None), asyncio.TimeoutError, TimeoutError}
        assert (await locks.aget("popular")).state == "free"

    run(main())


class asyncio_timeout:
    """asyncio.timeout, which Python 3.9 does not have."""

    def __init__(self, delay: float) -> None:
        self.delay = delay

    async def __aenter__(self) -> None:
        task = asyncio.current_task()
        assert task
        self.timer = asyncio.get_running_loop().call_later(self.delay, task.cancel)

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self.timer.cancel()
        if kind is asyncio.CancelledError:
            raise asyncio.TimeoutError


def test_locks_are_listed_in_pages(shared_gateway: RealGateway) -> None:
    locks = redlockd.Client(shared_gateway.url)

    async def main() -> None:
        async def hold(number: int, ready: asyncio.Semaphore, done: asyncio.Event) -> None:
            async with locks.lock(f"pages/{number}"):
                ready.release()
                await done.wait()

        ready, done = asyncio.Semaphore(0), asyncio.Event()
        tasks = [asyncio.ensure_future(hold(number, ready, done)) for number in range(150)]
        for _ in tasks:
            await ready.acquire()
        assert len([lock async for lock in locks.alist("pages/")]) == 150
        done.set()
        await asyncio.gather(*tasks)
        assert [lock async for lock in locks.alist("pages/")] == []

    run(main())
