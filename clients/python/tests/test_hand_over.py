"""Hands leases over."""

from __future__ import annotations

import asyncio
import uuid

import pytest

import redlockd


@pytest.fixture
def key():
    return uuid.uuid4().hex


@pytest.mark.parametrize(("suffixes", "options"), [("a", {}), ("a", {"shared": True}), ("a", {"limit": 2}), ("ab", {})])
def test_only_the_taker_releases(locks, key, suffixes, options):
    keys, is_slot = [key + suffix for suffix in suffixes], "limit" in options
    with locks.lock(*keys, **options) as giver:
        lease_id = giver.hand_over()
        for call in (giver.check, giver.hand_over):
            with pytest.raises(redlockd.Lost, match="handed over"):
                call()
    giver.release()
    with pytest.raises(redlockd.Lost):
        locks.lock("another key").take_over(lease_id).acquire()
    lock = locks.lock(*keys, ttl=120, **options).take_over(lease_id)
    with lock as taker:
        assert (taker.check(), taker.slot, taker.keys) == (giver.token, giver.slot, giver.keys)
        assert taker.remaining() > 30
        assert lease_id not in repr((lock, giver, taker))
    assert not locks.get(keys[0], semaphore=is_slot).holders
    with pytest.raises(TypeError, match="decorator"):
        lock(pytest.fail)
    for call in (taker.hand_over, lock.acquire):
        with pytest.raises(redlockd.Lost):
            call()


def test_a_leader_that_has_handed_over_does_not_lead_again(locks, key):
    def work(lease):
        locks.lock(key).take_over(lease.hand_over()).acquire().release()
        lease.check()

    with pytest.raises(redlockd.Lost, match="handed over"):
        locks.lead(key, work)


@pytest.mark.parametrize("options", [{}, {"shared": True}, {"limit": 2}])
def test_a_nested_takeover_of_the_same_id_is_refused(locks, key, options):
    lock = locks.lock(key, **options).take_over(locks.lock(key, **options).acquire().hand_over())
    with lock as taker:
        with pytest.raises(redlockd.Refused, match=f"lock {key}, and would wait for itself"):
            lock.acquire()
        taker.check()


def test_a_lost_lease_is_not_handed_over(gateway, locks, key):
    lease = locks.lock(key).acquire()
    gateway.take(key)
    for call in (lease.hand_over, lease.check, lease.release):
        with pytest.raises(redlockd.Lost):
            call()


def test_a_cancelled_hand_over_gives_nothing_away(gateway, locks, key):
    async def main():
        async with locks.lock(key) as lease:
            task = asyncio.ensure_future(lease.ahand_over())
            await asyncio.sleep(0)
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task
            lease.check()

    asyncio.run(main())
    assert key not in gateway.held()


def test_the_giver_may_wait_for_the_lock_inside_its_block(fake):
    locks = redlockd.Client()

    async def main():
        async with locks.lock("a") as giver:
            await giver.ahand_over()
            asyncio.get_running_loop().call_later(0.2, fake.take, "a")
            async with locks.lock("a") as later:
                assert later.token > giver.token

    asyncio.run(main())


@pytest.mark.parametrize("lease_id", [None, b"the-lease-of-the-giver", "short"])
def test_a_malformed_id_is_refused(lease_id):
    with pytest.raises(redlockd.Refused, match="16 to 64"):
        redlockd.Client().lock("a").take_over(lease_id)
