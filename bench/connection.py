"""An HTTP client for the scenarios in which the client's own speed does not matter."""

import http.client
import json
from typing import Any


class Api(http.client.HTTPConnection):
    """One connection to a server that responds with JSON."""

    def __init__(self, address: str, timeout: float = 10) -> None:
        super().__init__(address, timeout=timeout)

    def call(self, method: str, target: str, body: str | None = None, status: int = 200) -> dict[str, Any]:
        """Returns the body of the response. Raises HTTPException if it has another status."""
        self.request(method, target, body)
        response = self.getresponse()
        text = response.read().decode()
        if response.status != status:
            raise http.client.HTTPException(f"{method} got status {response.status}: {text}")
        return dict(json.loads(text))

    def acquire(self, key: str) -> str:
        """Acquires a lock of redlockd. Returns the target that extends and releases it."""
        lease = self.call("POST", f"/locks/{key}")
        return f"/locks/{key}?lease_id={lease['lease_id']}"
