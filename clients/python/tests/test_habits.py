"""What users of other lock libraries write, and the mistakes that the fake gateway points out."""

from __future__ import annotations

import asyncio

import pytest

import redlockd
from redlockd.testing import FakeGateway


def test_a_lease_is_a_context_manager(fake: FakeGateway) -> None:
    lock = redlockd.Client().lock("a")

    async def use() -> None:
        async with await lock.aacquire():
            assert fake.held() == ["a"]

    asyncio.run(use())
    with lock.acquire() as lease:
        assert len(str(lease.check())) == 16
    assert fake.held() == []
    with pytest.raises(redlockd.Lost), lock.acquire():
        fake.take("a")

    def fail() -> None:
        fake.take("a")
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError), lock.acquire():
        fail()


def test_the_fake_warns_about_what_a_gateway_refuses(fake: FakeGateway) -> None:
    locks = redlockd.Client()
    for lock in (
        locks.lock("https://a/b"),
        locks.lock("users/"),
        locks.lock("a", ttl=600),
        locks.lock("a", min_hold=60),
        locks.lock("a", max_lifetime=9),
    ):
        with pytest.warns(UserWarning, match="a real gateway refuses"), lock as lease:
            lease.check()
