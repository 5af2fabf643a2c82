"""Releases a lease."""

from __future__ import annotations

import sys

from ._clock import now
from ._errors import Lost, RedlockdError, Unavailable
from ._gateways import Gateways
from ._http import Request
from ._request import LockRequest
from ._system import spawn
from ._waiting import Flag, Waiter, blocking, run

RESPONSE_TIMEOUT = 1.0
PAUSE = 0.1
RELEASE_SECONDS = 5.0
# For a lease that is over, or was probably never granted.
CANCEL_SECONDS = 1.0


async def release(gateways: Gateways, request: LockRequest, within: float, waiter: Waiter) -> RedlockdError | None:
    """Releases a lease. Returns `Lost` if it had ended before, and another error if no gateway can release it.

    If the caller is cancelled or interrupted, a thread finishes the release.
    """
    end, attempts = now() + (0 if sys.is_finalizing() else within), 0
    delete = Request("DELETE", request.release(), request.lease_id, RESPONSE_TIMEOUT)
    try:
        while True:
            attempts += 1
            try:
                _, body = await gateways.call(delete, waiter, end)
                break
            except RedlockdError as error:
                # A refused token may just be replaced.
                if not (isinstance(error, Unavailable) or error.code == "unauthorized") or end < now() + PAUSE:
                    return error
            if len(gateways.servers) <= attempts:
                await waiter(Flag(), PAUSE * attempts)
    except BaseException:
        release_in_background(gateways, request, within)
        raise
    ended = body.get("ended")
    # An earlier attempt may have released the lease, or it has expired since.
    if body.get("released") or ended == "released" or (ended != "forced" and attempts > 1):
        return None
    return Lost("it had ended before it was released", "lease_expired", body)


def release_in_background(gateways: Gateways, request: LockRequest, within: float) -> None:
    spawn(lambda: run(release(gateways, request, within, blocking)))
