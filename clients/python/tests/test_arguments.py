"""Names and flags as programs pass them: enum members, lazy strings, and strings from the environment."""

from __future__ import annotations

import enum
import pathlib
from typing import Any

import pytest
from conftest import RealGateway
from django.utils.functional import SimpleLazyObject

import redlockd
from redlockd.testing import FakeGateway


class Key(str, enum.Enum):
    STOCK = "stock"


class Labelled(str):
    def __str__(self) -> str:
        return "a label"


SPELLINGS = {"enum": Key.STOCK, "subclass": Labelled("stock"), "proxy": SimpleLazyObject(lambda: "stock")}
for_each_spelling = pytest.mark.parametrize("stock", SPELLINGS.values(), ids=list(SPELLINGS))


@for_each_spelling
def test_a_string_names_one_lock_in_every_call(locks: redlockd.Client, stock: str) -> None:
    with locks.lock("stock").acquire():
        assert locks.get(stock).state == "held"
        assert [lock.key for lock in locks.list(stock)] == ["stock"]
        for attempt in (
            locks.lock(stock, wait=0).acquire,
            locks.lock(stock, shared=True, wait=0).acquire,
            locks.lock(stock, "orders", wait=0).acquire,
            locks.lock(lambda: stock, "orders", wait=0)(lambda: None),
        ):
            with pytest.raises(redlockd.Locked, match=r"locks? stock"):
                attempt()
    with locks.lock(stock, limit=1):
        assert [slots.key for slots in locks.list(stock, semaphores=True)] == ["stock"]


@for_each_spelling
def test_a_set_is_taken_over_in_another_spelling(locks: redlockd.Client, stock: str) -> None:
    lease_id = locks.lock("stock", "orders", wait=0).acquire().hand_over()
    with locks.lock(stock, "orders").take_over(lease_id) as lease:
        assert lease.keys == ("orders", "stock")
    assert locks.get("stock").state == "free"


def test_a_set_may_have_two_spellings_of_a_key(shared_gateway: RealGateway) -> None:
    locks = redlockd.Client(shared_gateway.url, wait=0)
    with locks.lock(Key.STOCK, "stock") as lease:
        assert lease.keys == ("stock",)
    with pytest.raises(redlockd.Refused, match="given twice"):
        locks.lock("stock", "stock").acquire()


@for_each_spelling
def test_others_see_the_characters_of_owner_and_metadata(locks: redlockd.Client, stock: str) -> None:
    with locks.lock("labelled", owner=stock, metadata={stock: stock}):
        holder = locks.get("labelled").holders[0]
        assert (holder.owner, holder.metadata) == ("stock", {"stock": "stock"})


@for_each_spelling
def test_the_fake_uses_the_same_name(fake: FakeGateway, stock: str) -> None:
    fake.hold(stock)
    assert fake.held() == ["stock"]
    fake.take(stock)
    assert fake.held() == []


@pytest.mark.parametrize("flag", ["false", "False", "0", "no", "OFF\n", "", Labelled("false"), None])
def test_a_flag_that_says_false_is_off(locks: redlockd.Client, flag: Any) -> None:
    with locks.lock("writer", shared=flag).acquire():
        with pytest.raises(redlockd.Locked), locks.lock("writer", shared=True, wait=0):
            pass
        assert locks.get("writer", semaphore=flag).holders
        assert list(locks.list("writer", semaphores=flag))


@pytest.mark.parametrize("flag", ["true", "1", "shared", 1])
def test_other_flags_share_the_lock(locks: redlockd.Client, flag: Any) -> None:
    with locks.lock("readers", shared=flag), locks.lock("readers", shared=True, wait=0):
        assert len(locks.get("readers").holders) == 2


def test_a_key_that_is_no_string_is_shown_with_its_type() -> None:
    path: Any = pathlib.PurePosixPath("a/b")
    with pytest.raises(TypeError, match=r"not a/b \(PurePosixPath\)"):
        redlockd.Client().lock("a", path)
