"""The warning for code that asks for a lock of the block that has started it."""

from __future__ import annotations

import asyncio
import threading

import pytest

import redlockd


@pytest.mark.parametrize(
    ("outer", "inner", "warnings"),
    [
        ({}, {}, 1),
        ({"shared": True}, {}, 1),
        ({}, {"shared": True}, 1),
        ({"limit": 1}, {"limit": 1}, 1),
        ({}, {"wait": 30}, 0),
        ({"shared": True}, {"shared": True}, 0),
        ({"limit": 2}, {"limit": 2}, 0),
    ],
)
@pytest.mark.parametrize("start", ["task", "thread"])
def test_a_request_for_the_lock_of_the_parent_warns_once_and_waits(fake, caplog, outer, inner, warnings, start):
    locks, respond, is_queued = redlockd.Client(), fake._respond, threading.Event()

    def note_wait(request, began):
        if request.method == "POST" and request.wait:
            is_queued.set()
        return respond(request, began)

    fake._respond = note_wait

    async def in_a_task():
        async with locks.lock("stock", **inner):
            pass

    def in_a_thread():
        with locks.lock("stock", **inner):
            pass

    async def order():
        async with locks.lock("stock", **outer):
            child = asyncio.ensure_future(in_a_task() if start == "task" else asyncio.to_thread(in_a_thread))
            child.add_done_callback(lambda _: is_queued.set())
            await asyncio.to_thread(is_queued.wait)
        await child

    asyncio.run(order())
    assert len(caplog.messages) == warnings
    assert all(message.startswith("stock is requested by code that a block") for message in caplog.messages)


def test_tasks_side_by_side_do_not_warn(fake, caplog):
    @redlockd.Client().lock("stock")
    async def reserve():
        await asyncio.sleep(0.05)

    async def order():
        await asyncio.gather(reserve(), reserve(), reserve())

    asyncio.run(order())
    assert caplog.messages == []
