#!/usr/bin/env python3
"""Tests that no client and no command gets another lock behind an nginx that decodes paths.

    decoding_proxy.py REDLOCKD DRIVER...

Each DRIVER is the command of a conformance driver, as one argument. nginx decodes the paths below /decoding, and passes
those below /correct on unchanged. Below /prefixing, it adds a prefix to the keys.
"""

from __future__ import annotations

import asyncio
import sys
import tempfile
from asyncio.subprocess import PIPE
from pathlib import Path

from failover import Processes, call
from hand_over import Case, run_driver
from ports import free_port

# The proxy turns these into `pr`, `pr`, `prA`, `pr%` and an invalid key.
FRAGILE = ["pr#42", "pr?owner=ada", "pr%41", "pr%25", "pr%"]
ERROR = "a proxy has changed"
CONFIGURATION = """
daemon off; master_process off; pid nginx.pid;
events {}
http {
    access_log off;
    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
    server {
        listen 127.0.0.1:PORT;
        location ~ ^/decoding(/.*)$ { proxy_pass GATEWAY$1$is_args$args; }
        location /correct/ { proxy_pass GATEWAY/; }
        location /prefixing/locks/ { proxy_pass GATEWAY/locks/team/; }
    }
}
"""


async def main(folder: str, redlockd: str, *drivers: str) -> None:
    async with Processes() as processes:
        _, url = await processes.start_gateway(redlockd, await processes.start_nodes(redlockd, folder))
        port = free_port()
        Path(folder, "nginx.conf").write_text(CONFIGURATION.replace("PORT", str(port)).replace("GATEWAY", url))
        await processes.start("/usr/sbin/nginx", "-p", folder, "-c", "nginx.conf", "-e", "stderr")
        decoding, correct = (f"http://127.0.0.1:{port}/{path}" for path in ("decoding", "correct"))
        prefixing = f"http://127.0.0.1:{port}/prefixing"
        await call("GET", f"{decoding}/readyz")

        async def command(server: str, name: str, *arguments: str) -> tuple[int, str]:
            process = await processes.start(redlockd, name, "--server", server, *arguments, stderr=PIPE)
            _, errors = await process.communicate()
            return await process.wait(), errors.decode()

        for key in FRAGILE:
            assert (await command(correct, "lock", key, "--keep", "--ttl=5m"))[0] == 0, key
            for name, *options in (["lock", "--no-wait", "--", "true"], ["show"], ["release", "--force", "--reason=a"]):
                code, errors = await command(decoding, name, key, *options)
                assert code != 0 and ERROR in errors, (name, key, errors)
        assert (await command(decoding, "lock", "pr", "--", "true"))[0] == 0
        print("ok   refused behind a proxy that decodes paths: redlockd")

        for driver in drivers:
            # The servers, the result, and the other fields of each case.
            expected: list[tuple[str, str, Case]] = [(decoding, "done", {"name": "plain/a=b"})]
            for key in FRAGILE:
                expected += [
                    (decoding, "refused", {"name": key}),
                    (decoding, "refused", {"name": f"slot/{key}", "limit": 2}),
                    (decoding, "refused", {"name": f"taken/{key}", "take_over": "the-lease-of-the-giver"}),
                    # The keys of a set are in the query, which nginx leaves alone.
                    (decoding, "locked", {"name": f"set/{key}", "keys": [key, f"set/{key}"]}),
                    (correct, "done", {"name": f"free/{key}"}),
                    (prefixing, "done", {"name": f"prefixed/{key}"}),
                ]
            cases = [
                dict(case, servers=servers, ttl=30_000, work=0, wait=0 if result == "locked" else 30_000)
                for servers, result, case in expected
            ]
            outcomes = await run_driver(processes, driver, cases)
            for _, result, case in expected:
                outcome = outcomes[case["name"]]
                assert outcome["result"].startswith(result), (driver, case, outcome)
                assert result != "refused" or ERROR in outcome["error"], (driver, case, outcome)
            print("ok   refused behind a proxy that decodes paths:", driver)
        assert {lock["key"] for lock in (await call("GET", f"{url}/locks"))["locks"]} == set(FRAGILE)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as scratch:
        asyncio.run(main(scratch, *sys.argv[1:]))
