"""Leading again and again."""

from __future__ import annotations

import asyncio
import logging
import threading
import time

import pytest
from conftest import RealGateway, free_port

import redlockd
from redlockd.testing import FakeGateway, _problem


def test_a_leader_that_lost_its_lock_waits_for_the_next_turn(
    gateway: FakeGateway | RealGateway, locks: redlockd.Client
) -> None:
    turns: list[int] = []

    def work(lease: redlockd.Lease) -> None:
        turns.append(lease.token)
        if len(turns) == 2:
            return
        gateway.take("leader")
        while True:
            lease.sleep(0.05)

    locks.lead("leader", work, ttl=6)
    assert turns == sorted(set(turns))
    assert len(turns) == 2


def test_each_turn_counts_its_wait_from_its_own_start(fake: FakeGateway, monkeypatch: pytest.MonkeyPatch) -> None:
    respond, turns = fake.request, []
    waits: list[tuple[float, float]] = []  # What each turn reports, and the time since the previous turn ended.
    ended = time.monotonic()

    def refuse_tries(server, request, headers, abort):
        if request.method == "POST" and not request.wait:
            time.sleep(0.05)
            return _problem(423, "It is locked.", code="locked")
        if request.method == "POST":
            waited = float(headers.get("Prefer", "0").removeprefix("waited="))
            waits.append((waited, time.monotonic() - ended))
        return respond(server, request, headers, abort)

    def work(lease: redlockd.Lease) -> None:
        nonlocal ended
        turns.append(lease.token)
        if len(turns) == 1:
            time.sleep(1)
            ended = time.monotonic()
            raise redlockd.Lost("the data knows a later leader")

    monkeypatch.setattr(fake, "request", refuse_tries)
    redlockd.Client().lead("leader", work)
    assert [0.049 <= waited <= most + 0.001 for waited, most in waits] == [True, True], waits


def test_an_error_of_the_work_ends_it(fake: FakeGateway) -> None:
    def work(lease: redlockd.Lease) -> None:
        raise KeyError(lease.key)

    with pytest.raises(KeyError, match="leader"):
        redlockd.Client().lead("leader", work)
    assert fake.held() == []


def test_work_that_fails_after_a_loss_gets_another_turn(fake: FakeGateway) -> None:
    turns = 0

    def work(lease: redlockd.Lease) -> None:
        nonlocal turns
        turns += 1
        if turns == 1:
            raise redlockd.Lost("a later holder has already written")
        if turns == 2:
            fake.take("leader")
            while lease.remaining() > 0:
                time.sleep(0.05)
            raise KeyError("the token is old")

    redlockd.Client().lead("leader", work, ttl=6)
    assert turns == 3


def test_stop_ends_a_wait(fake: FakeGateway) -> None:
    fake.hold("leader")
    stop = threading.Event()
    threading.Timer(0.3, stop.set).start()
    start = time.monotonic()
    redlockd.Client().lead("leader", lambda _: None, stop=stop)
    assert time.monotonic() - start < 2
    assert redlockd.Client().lock("leader").enter_until(stop) is None


def test_a_leader_without_a_gateway_says_why_until_it_is_stopped(caplog: pytest.LogCaptureFixture) -> None:
    stop, address = threading.Event(), f"127.0.0.1:{free_port()}"

    def stop_after_a_round(record: logging.LogRecord) -> bool:
        if "does not lead" in record.getMessage():
            stop.set()
        return True

    caplog.handler.addFilter(stop_after_a_round)
    try:
        redlockd.Client(f"http://{address}").lead("leader", pytest.fail, stop=stop)
    finally:
        caplog.handler.removeFilter(stop_after_a_round)
    assert f"tries again: {address} does not answer" in caplog.text


def test_coroutines_lead_again_after_an_operator_has_asked_for_the_lock(fake: FakeGateway) -> None:
    turns = 0

    async def work(lease: redlockd.Lease) -> None:
        nonlocal turns
        turns += 1
        if turns == 1:
            fake.request_release("leader")
        while not lease.release_requested:  # noqa: ASYNC110
            await asyncio.sleep(0.05)

    async def main() -> None:
        task = asyncio.ensure_future(redlockd.Client().lead("leader", work, ttl=6))
        while turns < 2:  # noqa: ASYNC110
            await asyncio.sleep(0.05)
        assert fake.held() == ["leader"]
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert fake.held() == []

    asyncio.run(asyncio.wait_for(main(), 20))


@pytest.mark.parametrize("kind", [threading.Event, asyncio.Event])
def test_stop_ends_the_wait_of_an_asynchronous_standby(fake: FakeGateway, kind: type) -> None:
    async def work(lease: redlockd.Lease) -> None:
        pytest.fail("it leads")

    async def main() -> None:
        stop = kind()
        asyncio.get_running_loop().call_later(0.3, stop.set)
        await asyncio.wait_for(redlockd.Client().lead("leader", work, stop=stop), 10)

    fake.hold("leader")
    asyncio.run(main())


def test_an_asynchronous_leader_with_stop_is_cancelled_by_a_loss(fake: FakeGateway) -> None:
    turns: list[int] = []

    async def work(lease: redlockd.Lease) -> None:
        turns.append(lease.token)
        if len(turns) == 1:
            fake.take("leader")
            await asyncio.sleep(60)

    async def main() -> None:
        await asyncio.wait_for(redlockd.Client().lead("leader", work, stop=asyncio.Event()), 10)

    asyncio.run(main())
    assert len(turns) == 2
