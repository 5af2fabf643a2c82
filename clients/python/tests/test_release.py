"""Releases that the conformance cases cannot script."""

from unittest import mock

import pytest

import redlockd
from redlockd._http import Response
from redlockd.testing import FakeGateway


def test_a_refused_connection_does_not_hide_a_loss(fake: FakeGateway) -> None:
    lease = redlockd.Client().lock("job").acquire()
    outcomes = [ConnectionRefusedError(), Response(409, b'{"code": "not_holder"}', "")]
    with mock.patch.object(fake, "request", side_effect=outcomes), pytest.raises(redlockd.Lost):
        lease.release()
