"""Runs the check in "Withdraw a token" of docs/how-to/authentication.md."""

from __future__ import annotations

import hashlib
import pathlib
import subprocess
import urllib.request

from conftest import RealGateway
from test_queue_recipe import wait_until

PAGE = pathlib.Path(__file__).parents[3] / "docs/how-to/authentication.md"
TOKENS = {"worker-7": "the-token-of-the-worker", "operator": "the-token-of-the-operator"}


def entry(name: str, permission: str) -> str:
    digest = hashlib.sha256(TOKENS[name].encode()).hexdigest()
    return f'[[token]]\nname = "{name}"\nsha256 = "{digest}"\nallow = ["{permission}"]\n'


def test_the_check_tells_a_removed_entry_from_a_typo(tmp_path: pathlib.Path) -> None:
    printed = PAGE.read_text(encoding="utf-8").split("### Withdraw a token\n")[1].split("```bash")[1].split("```")[0]
    tokens = tmp_path / "tokens.toml"
    tokens.write_text(entry("worker-7", "*:orders/") + entry("operator", "admin"))
    (tmp_path / "worker-7.token").write_text(TOKENS["worker-7"])
    gateway = RealGateway(f"--data-dir={tmp_path}/data", f"--tokens-file={tokens}")

    def check() -> str:
        command = printed.replace("http://127.0.0.1:8080", gateway.url)
        return subprocess.check_output(["bash", "-c", command], cwd=tmp_path, text=True, timeout=30).strip()

    def refuses_its_file() -> bool:
        headers = {"Authorization": f"Bearer {TOKENS['operator']}"}
        with urllib.request.urlopen(urllib.request.Request(f"{gateway.url}/metrics", headers=headers)) as response:
            return b"\nredlockd_tokens_stale 1" in response.read()

    try:
        wait_until(lambda: check() == "200")
        tokens.write_text(entry("operator", "admin") + "a typo")
        wait_until(refuses_its_file)
        assert check() == "200"
        tokens.write_text(entry("operator", "admin"))
        wait_until(lambda: check() == "401")
    finally:
        gateway.kill()
