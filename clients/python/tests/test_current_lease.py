"""Which lease `current_lease` returns beside generators."""

from __future__ import annotations

import asyncio
import contextvars
from contextlib import ExitStack, asynccontextmanager, closing, contextmanager

import pytest

import redlockd

locks = redlockd.Client()
pytestmark = pytest.mark.usefixtures("fake")


def current():
    return redlockd.current_lease().key


def holding(key):
    with locks.lock(key):
        yield


managed = contextmanager(holding)


class Wrapper:
    def __init__(self, key):
        self.lock = locks.lock(key)

    def __enter__(self):
        self.lock.__enter__()

    def __exit__(self, *error):
        self.lock.__exit__(*error)


def directly():
    with locks.lock("prices"):
        yield current()
        yield current()


def through(manager):
    def prices():
        with manager("prices"):
            yield current()
            yield current()

    return prices


def through_a_stack():
    with ExitStack() as stack:
        stack.enter_context(managed("prices"))
        yield current()
        yield current()


def delegating():
    yield from directly()


@locks.lock("prices")
def decorated():
    return (current() for _ in range(2))


GENERATORS = [directly, through(managed), through(Wrapper), through_a_stack, delegating, decorated]


@pytest.mark.parametrize("prices", GENERATORS)
def test_a_generator_and_its_consumer_each_get_their_own_lease(prices):
    with locks.lock("report"):
        assert [(row, current()) for row in prices()] == [("prices", "report")] * 2
        assert current() == "report"


@pytest.mark.parametrize("prices", GENERATORS)
def test_a_consumer_without_a_lock_has_no_lease(prices):
    for _ in prices():
        with pytest.raises(LookupError, match="no lock"):
            current()


@pytest.mark.parametrize("prices", GENERATORS)
def test_a_generator_keeps_its_lease_when_it_is_resumed_in_a_later_block(prices):
    rows = prices()
    next(rows)
    with locks.lock("report"):
        assert (next(rows), current()) == ("prices", "report")
        rows.close()
        assert current() == "report"


def test_a_generator_keeps_its_lease_when_each_step_has_a_context_of_its_own():
    with locks.lock("request"):
        rows = directly()
        assert [contextvars.copy_context().run(next, rows, None) for _ in range(3)] == ["prices", "prices", None]


def test_blocks_nest_inside_a_generator():
    @locks.lock("called")
    def call():
        return current()

    def prices():
        with locks.lock("outer"):
            with locks.lock("inner"):
                yield current(), call()
            yield current(), call()
        yield current(), call()

    with locks.lock("report"):
        assert list(prices()) == [("inner", "called"), ("outer", "called"), ("report", "called")]


def test_interleaved_generators_keep_their_leases():
    def rows(key):
        with locks.lock(key):
            yield current()
            yield current()

    assert list(zip(rows("a"), rows("b"))) == [("a", "b")] * 2


def test_a_context_manager_encloses_its_block():
    with locks.lock("report"), managed("prices"):
        assert current() == "prices"


@pytest.fixture
def locked(fake):
    with locks.lock("fixture"):
        yield


def test_a_fixture_encloses_its_test(locked):
    assert [current() for _ in directly()] == ["fixture"] * 2


def test_a_context_manager_that_delegates_encloses_its_block_unless_that_is_unclear():
    @contextmanager
    def prices():
        yield from holding("prices")

    with prices():
        assert current() == "prices"
    with locks.lock("report"), prices(), pytest.raises(LookupError, match="pass it the lease"):
        current()


async def async_prices():
    async with locks.lock("prices"):
        yield current()
        yield current()


async def in_a_task():
    return await asyncio.ensure_future(asyncio.to_thread(current))


def test_an_asynchronous_generator_and_its_consumer_each_get_their_own_lease():
    @locks.lock("report")
    async def job():
        assert [(row, current()) async for row in async_prices()] == [("prices", "report")] * 2
        async for _ in async_prices():
            break
        await (await locks.lock("prices", wait=30).aacquire()).arelease()  # Another task closes the generator.
        assert current() == "report"

    asyncio.run(job())


def test_an_asynchronous_context_manager_encloses_its_block_and_tasks():
    @asynccontextmanager
    async def prices():
        async with locks.lock("prices"):
            yield

    @locks.lock("report")
    async def job():
        async with prices():
            assert (current(), await in_a_task()) == ("prices", "prices")

    asyncio.run(job())


def test_a_task_of_a_generator_gets_the_only_lease():
    async def prices():
        async with locks.lock("prices"):
            yield await in_a_task()

    async def job():
        return [row async for row in prices()]

    assert asyncio.run(job()) == ["prices"]


def test_a_task_that_may_belong_to_a_generator_or_to_its_consumer_gets_no_lease():
    @locks.lock("report")
    async def job():
        async for _ in async_prices():
            with pytest.raises(LookupError, match=r"lock prices, which a generator has taken, or under report"):
                await in_a_task()

    asyncio.run(job())


def test_a_task_under_two_locks_gets_the_inner_lease_although_a_generator_has_called_their_function():
    async def job():
        async with locks.lock("report"), locks.lock("prices"):
            return await in_a_task()

    def steps():
        yield asyncio.run(job())

    assert list(steps()) == ["prices"]


def take(stack):
    stack.enter_context(locks.lock("prices"))


def with_a_helper():
    with ExitStack() as stack:
        take(stack)
        yield current()
        yield current()


def test_a_generator_whose_helper_has_entered_its_lock_does_not_get_the_lease_of_a_later_block():
    with closing(with_a_helper()) as rows:
        assert next(rows) == "prices"
        with locks.lock("report"):
            assert current() == "report"
            with pytest.raises(LookupError, match=r"lock prices, which a generator has taken, or under report"):
                next(rows)


def test_the_consumer_gets_no_lease_if_a_helper_has_entered_the_lock_of_a_generator():
    with locks.lock("report"):
        for row in with_a_helper():
            assert row == "prices"
            with pytest.raises(LookupError, match="pass it the lease"):
                current()
            with pytest.raises(LookupError, match="pass it the lease"):
                asyncio.run(in_a_task())


def test_a_generator_expression_enters_locks_for_its_caller():
    with locks.lock("report"), ExitStack() as stack:
        _, second = (stack.enter_context(locks.lock(key)) for key in "ab")
        assert redlockd.current_lease() is second


def test_a_generator_that_provides_a_resource_encloses_its_user_unless_that_is_unclear():
    def resolve():
        provider = holding("prices")
        next(provider)
        return provider

    with closing(resolve()):
        assert current() == "prices"
    with locks.lock("report"), closing(resolve()), pytest.raises(LookupError, match="pass it the lease"):
        current()


def test_the_consumer_of_an_iterator_that_wraps_a_generator_gets_its_own_lease():
    generator = directly()

    class Rows:
        def __iter__(self):
            return self

        def __next__(self):
            return next(generator)

    with locks.lock("report"):
        assert [current() for _ in Rows()] == ["report"] * 2
