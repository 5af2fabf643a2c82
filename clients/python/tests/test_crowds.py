"""The work for each lock does not grow with the number of locks."""

from __future__ import annotations

import asyncio
from contextlib import ExitStack
from unittest import mock

import pytest

import redlockd
from redlockd._gateways import MAX_QUICK_REQUESTS
from redlockd._http import Request
from redlockd._request import LockOptions
from redlockd._waiting import Flag
from redlockd.testing import FakeGateway


def test_a_free_lock_is_not_compared_with_the_open_blocks(fake: FakeGateway) -> None:
    locks = redlockd.Client()
    with mock.patch.object(LockOptions, "excludes", return_value=False) as excludes, ExitStack() as blocks:
        for number in range(100):
            blocks.enter_context(locks.lock(f"nested/{number}"))
    assert excludes.call_count == 0


@pytest.mark.parametrize("deadline", [0.0, float("inf")])
def test_8000_queued_requests_rarely_wake_up(deadline, fake):
    gateways = redlockd.Client().lock("any")._gateways
    timeouts: list[float] = []

    async def never(flag: Flag, seconds: float) -> None:
        timeouts.append(seconds)
        await asyncio.Future()

    async def main() -> None:
        request = Request("GET", "/locks/any", None, 10)
        calls = [asyncio.ensure_future(gateways.call(request, never, deadline)) for _ in range(8000)]
        await asyncio.sleep(0)
        assert len(timeouts) == len(calls)

    asyncio.run(main())
    wake_ups_per_second = sum(1 / timeout for timeout in timeouts[MAX_QUICK_REQUESTS:])
    assert wake_ups_per_second < 400
