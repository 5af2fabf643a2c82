"""What users of other lock libraries write, and the mistakes that the fake gateway points out."""

from __future__ import annotations

import asyncio
from typing import Any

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
    with pytest.raises(ZeroDivisionError), lock.acquire():
        _ = fake.take("a"), 1 / 0


@pytest.mark.parametrize(
    ("key", "options"),
    [("https://a/b", {}), ("users/", {}), ("a", {"ttl": 600}), ("a", {"min_hold": 60}), ("a", {"max_lifetime": 9})],
)
def test_the_fake_warns_about_what_a_gateway_refuses(fake: FakeGateway, key: str, options: dict[str, Any]) -> None:
    with pytest.warns(UserWarning, match="a real gateway refuses"), redlockd.Client().lock(key, **options) as lease:
        lease.check()
