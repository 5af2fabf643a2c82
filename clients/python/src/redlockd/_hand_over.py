"""The requests that pass a lease from one process to another. None of them acquires or releases that lease."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from ._clock import now
from ._errors import Lost, Unavailable
from ._gateways import Gateways, Reply
from ._http import Request
from ._request import LockOptions, LockRequest
from ._retries import Retries
from ._tenure import LOG, Term, describe_ending
from ._waiting import Flag, Waiter

RESPONSE_TIMEOUT = 2.0
SHORTEST_GUARD_TTL, LONGEST_GUARD_TTL = 1.0, 10.0


def guard_options(request: LockRequest) -> LockOptions:
    """Describes the lock that keeps other takers of a lease out. After a crash, it expires before that lease.

    All clients derive the same key. The hash only has to hide the lease id.
    """
    options = request.options
    digest = hashlib.sha1(request.lease_id.encode(), usedforsecurity=False).hexdigest()[:16]
    key = f"{min(options.plain_keys)}/taken-over/{digest}"
    ttl = min(max(options.ttl / 3, SHORTEST_GUARD_TTL), LONGEST_GUARD_TTL)
    return LockOptions((key,), ttl, options.wait, False, None, options.owner, {}, None, None, None)


async def extend_for_hand_over(gateways: Gateways, request: LockRequest, waiter: Waiter) -> Reply:
    """Extends a lease beside its renewals, with one retry for each gateway."""
    for _ in gateways.servers:
        with suppress(Unavailable):
            return await gateways.call(_extend(request), waiter, now())
    return await gateways.call(_extend(request), waiter, now())


def check_transferable(request: LockRequest, reply: Reply) -> None:
    """Raises `Lost` if no new work may start under a lease that was just extended."""
    name = request.options.name
    if asked := reply.body.get("release_requested"):
        raise Lost(f"{asked.get('by') or 'an operator'} asks for the lock {name}: {asked.get('reason', '')}")
    if Term(reply, request).stop_after <= 0:
        raise Lost(f"the lock {name} is lost: it has reached its max_lifetime")


async def take_over(gateways: Gateways, request: LockRequest, waiter: Waiter) -> tuple[Mapping[str, Any], Term]:
    """Extends an existing lease, with the retries of an acquire. Returns its description and its term."""
    options, has_failed = request.options, False
    retries = Retries(options.wait, options.ttl, gateways)
    while True:
        began = now()
        try:
            return await _confirm(gateways, request, waiter, retries.deadline)
        except Unavailable as error:
            pause = retries.after_failure(error, 0, now() - began, are_silent=gateways.are_silent_since(began))
            if pause and not has_failed:
                LOG.warning("the lock %s is not taken over yet: %s", options.name, error)
                has_failed = True
        await waiter(Flag(), pause)


async def _confirm(
    gateways: Gateways, request: LockRequest, waiter: Waiter, deadline: float
) -> tuple[Mapping[str, Any], Term]:
    try:
        reply = await gateways.call(_extend(request), waiter, deadline)
    except Lost as error:
        message = f"the lock {request.options.name} is lost: {describe_ending(error)}"
        raise Lost(message, error.code, error.answer) from None
    check_transferable(request, reply)
    body, term = dict(reply.body), Term(reply, request)
    if request.options.limit is not None:  # The response to an extend does not have the number of the slot.
        _, semaphore = await gateways.call(Request("GET", request.inspect(), None, RESPONSE_TIMEOUT), waiter, deadline)
        slots = {holder.get("fencing_token"): holder["slot"] for holder in semaphore["holders"]}
        if body["fencing_token"] not in slots:
            raise Lost(f"the lock {request.options.name} is lost: the semaphore does not show the lease")
        body["slot"] = slots[body["fencing_token"]]
    if term.remaining() <= 0:
        raise Unavailable("the response arrived when the lease was nearly over")
    return body, term


def _extend(request: LockRequest) -> Request:
    return Request("PUT", request.extend(), request.lease_id, RESPONSE_TIMEOUT)
