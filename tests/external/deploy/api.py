"""A client for the Kubernetes API server."""

import json
import ssl
from collections.abc import Iterator
from http.client import HTTPResponse
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from sandbox import HOST, STATE, Json

TLS = ssl.create_default_context(cafile=STATE / "tls.crt")
TOKEN = (STATE / "tokens").read_text().split(",")[0]


def send(path: str, body: Json = None, method: str | None = None) -> HTTPResponse:
    kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": kind}
    url = f"https://{HOST}:6443" + (path if path.startswith("/") else f"/api/v1/{path}")
    request = Request(url, body and json.dumps(body).encode(), headers, method=method)
    response: HTTPResponse = urlopen(request, context=TLS)
    return response


def call(path: str, body: Json = None, method: str | None = None) -> Json:
    """Returns the object, which is empty if it is gone or was replaced. A relative path is in the core API."""
    try:
        with send(path, body, method) as response:
            return json.load(response)
    except HTTPError as error:
        if error.code not in (404, 409):
            raise
        return {}


def watch(kind: str, selector: str) -> Iterator[Json]:
    return map(json.loads, send(f"{kind}?watch=1&resourceVersion=0&timeoutSeconds=86400&fieldSelector={selector}"))


def is_ready(pod: Json) -> bool:
    statuses = pod["status"].get("containerStatuses", [])
    return "deletionTimestamp" not in pod["metadata"] and any(status["ready"] for status in statuses)


def port_number(container: Json, port: str | int) -> int:
    return int({named["name"]: named["containerPort"] for named in container.get("ports", [])}.get(port, port))
