"""The lease that the holder of a lock has."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ._clock import Duration, Moment, to_seconds
from ._errors import Lost
from ._gateways import Gateways
from ._hand_over import check_transferable, extend_for_hand_over
from ._release import CANCEL_SECONDS, RELEASE_SECONDS, release, release_in_background
from ._renewal import Renewal
from ._request import LockRequest
from ._statement import Statement
from ._system import is_own_thread
from ._tenure import ReleaseRequest, Tenure, Term, report_abandoned
from ._waiting import Waiter, blocking, run, suspending


class Lease:
    """The right to a lock for a limited time. It is renewed in the background until the lock is released.

    You can pass it on to other threads and tasks.
    """

    key: str
    """The name of the lock as the gateway writes it. Names that look the same are one lock."""
    keys: tuple[str, ...]
    """The names, if these are several locks."""
    token: int
    """The fencing token. Send it along with every write that the lock protects. Later holders have greater ones."""
    slot: int | None
    """The number of the slot, from 1 to `limit`."""
    _renewal: Renewal

    def __init__(
        self,
        gateways: Gateways,
        request: LockRequest,
        body: Mapping[str, Any],
        term: Term,
        statement: Statement | None = None,
        guard: Lease | None = None,
    ) -> None:
        self.keys = tuple(body.get("keys") or [body["key"]])
        self.key = self.keys[0]
        self.token = body["fencing_token"]
        self.slot = body.get("slot")
        request.token = self.token
        self._gateways, self._request = gateways, request
        self._tenure = Tenure(request.options, term, statement)
        self._ownership = [True]
        """Emptied by the release or the hand-over. `pop` is atomic, so only one of them happens."""
        self._guard = guard
        """Keeps other takers out, if the lease was taken over. Its loss ends no work."""
        if guard:
            self._tenure.ended.listeners.append(guard._renewal.stop)
        self._renewal = Renewal(gateways, request, self._tenure)
        self._renewal.start()

    def __repr__(self) -> str:
        return f"<Lease of {', '.join(self.keys)}, token {self.token}, {self.remaining():.1f} s left>"

    def __enter__(self) -> Lease:
        """Allows `with lock.acquire():`. Unlike `async with lock`, no task is cancelled after a loss."""
        return self

    def __exit__(self, kind: object, error: object, trace: object) -> None:
        if (lost := run(self._release(blocking))) and kind is None:
            raise lost

    async def __aenter__(self) -> Lease:
        return self

    async def __aexit__(self, kind: object, error: object, trace: object) -> None:
        if (lost := await self._release(suspending)) and kind is None:
            raise lost

    @property
    def release_requested(self) -> ReleaseRequest | None:
        """Who asks for the lock, and why, if an operator does.

        The lease is not renewed any more then. So finish your work, and leave the block before the lock is lost.
        """
        return self._tenure.release_requested

    def check(self) -> int:
        """Returns the fencing token. Raises `Lost` if the lock is released or lost, or will be lost in a moment.

        Call it before each step of your work. It needs no request, and notices also that this process was paused.
        """
        self._tenure.log_warnings()
        if self._tenure.is_over():
            raise self._tenure.error()
        return self.token

    def remaining(self) -> float:
        """Returns for how many seconds the work may go on if no renewal succeeds. 0 if the lease is over."""
        return 0.0 if self._tenure.is_over() else max(0.0, self._tenure.term.remaining())

    def sleep(self, seconds: Duration) -> None:
        """Sleeps, and raises `Lost` as soon as the lease is over. In a coroutine, use `asyncio.sleep` instead."""
        start = Moment()
        while self.check() and (left := to_seconds(seconds) - start.elapsed()) > 0:
            self._tenure.ended.wait(min(left, self.remaining(), 1.0))

    def release(self) -> None:
        """Releases the lock, from any thread. Raises `Lost` if it was lost before. A second call does nothing."""
        if error := run(self._release(blocking)):
            raise error

    async def arelease(self) -> None:
        """The same as `release`, for coroutines."""
        if error := await self._release(suspending):
            raise error

    def hand_over(self) -> str:
        """Gives the lease away, and returns its secret id for `Lock.take_over`.

        It extends the lease by its TTL, which must last until the takeover, and then stops the renewals. From then on
        `check` raises `Lost`, no task is cancelled, and the end of the block neither releases nor raises.

        After an error or a cancellation, nothing is given away. `Lost` means that the lease is no longer held, or is
        about to end, as when an operator asks for the lock. After other errors it is still held and renewed.
        """
        return run(self._hand_over(blocking))

    async def ahand_over(self) -> str:
        """The same as `hand_over`, for coroutines."""
        return await self._hand_over(suspending)

    async def _hand_over(self, waiter: Waiter) -> str:
        tenure = self._tenure
        self.check()
        try:
            reply = await extend_for_hand_over(self._gateways, self._request, waiter)
        except Lost as error:
            if self._is_owned:
                tenure.lose(error)
            raise tenure.error() from None
        check_transferable(self._request, reply)
        if self._guard:  # First, because nothing may be cancelled after the lease is given away.
            await self._guard._release(waiter)
        if tenure.release_requested:  # A renewal has reported it since the gateway executed the extend.
            raise Lost(f"{tenure.release_requested.by} asks for the lock {tenure.options.name}")
        if tenure.is_over() or not self._disown():
            raise tenure.error()
        tenure.is_handed_over = True
        tenure.ended.set()
        self._renewal.stop()
        return self._request.lease_id

    @property
    def _is_owned(self) -> bool:
        """Whether the lease is neither released nor handed over."""
        return bool(self._ownership)

    def _disown(self) -> bool:
        """Ends the ownership of the lease. Returns False if another call has done so."""
        try:
            return self._ownership.pop()
        except IndexError:
            return False

    def _release_in_background(self) -> None:
        """Releases a lease that no caller has seen."""
        self._renewal.stop()
        release_in_background(self._gateways, self._request, CANCEL_SECONDS)

    async def _release(self, waiter: Waiter) -> Lost | None:
        """Releases the lock. Returns an error if it was lost before."""
        tenure = self._tenure
        if not tenure.belongs_here() or not self._disown():
            return None
        left = self.remaining()
        tenure.ended.set()
        self._renewal.stop()
        if self._request.is_taken_over and tenure.may_be_continued():
            if is_own_thread():
                return None
            tenure.log_warnings()
            return tenure.error()
        # A lease that is over needs no release, but some nodes may still have it.
        within = RELEASE_SECONDS if left else CANCEL_SECONDS
        if is_own_thread():
            release_in_background(self._gateways, self._request, within)
            return None
        failure = await release(self._gateways, self._request, within, waiter)
        if isinstance(failure, Lost):
            tenure.lose(failure)
        elif failure and left:
            tenure.warn(f"the lock {tenure.options.name} is not released, and ends in {left:.0f} s: {failure}")
        # Otherwise the guard expires. The next taker must not continue a lease whose release is still under way.
        if self._guard and (failure is None or isinstance(failure, Lost)):
            await self._guard._release(waiter)
        tenure.log_warnings()
        report_abandoned()
        # A successful release disproves the clock, but not a gateway: it may have freed only the rest of a set.
        was_held = tenure.has_run_out and not failure
        return tenure.error() if tenure.lost and not was_held else None
