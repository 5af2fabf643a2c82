"""Tokens that are replaced, an own CA, and client certificates, with the real gateway."""

from __future__ import annotations

import pathlib
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import PATCHES, RealGateway, find_program, run_program

import redlockd
from redlockd._credentials import Certificates


def new_token(name: str, folder: pathlib.Path) -> str:
    program = find_program() or pytest.skip("there is no redlockd program; name it in TEST_REDLOCKD")
    command = [program, "token", "new", "--name", name, "--allow", "*:jobs/", "--file", str(folder / "tokens.toml")]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def test_a_replaced_token_is_read_again(tmp_path: pathlib.Path) -> None:
    token_file = tmp_path / "token"
    token_file.write_text(new_token("old", tmp_path))
    replacement = new_token("old2", tmp_path)
    gateway = RealGateway("--data-dir", str(tmp_path / "data"), "--tokens-file", str(tmp_path / "tokens.toml"))
    try:
        locks = redlockd.Client(gateway.url, token_file=token_file)
        with locks.lock("jobs/a", ttl=2) as lease:
            assert locks.get("jobs/a").holders[0].owner == "old"
            token_file.write_text("rl_wrong")
            lease.sleep(1)
            token_file.write_text(replacement)
        with pytest.raises(redlockd.Refused) as caught, locks.lock("other"):
            pass
        assert caught.value.code in ("forbidden", "unauthorized")
    finally:
        gateway.kill()


def make_certificates(folder: pathlib.Path) -> None:
    def openssl(*arguments: str) -> None:
        subprocess.run(["openssl", *arguments], cwd=folder, check=True, capture_output=True)

    (folder / "names").write_text("subjectAltName=IP:127.0.0.1")
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    usage = ["-addext", "keyUsage=keyCertSign"]  # Python 3.13 and later insist on it.
    openssl("req", "-x509", *key, *usage, "-keyout", "ca.key", "-out", "ca.pem", "-subj", "/CN=test CA", "-days", "2")
    for name in ("gateway", "client"):
        openssl("req", *key, "-keyout", f"{name}.key", "-out", f"{name}.csr", "-subj", f"/CN={name}")
        signer = ["-CA", "ca.pem", "-CAkey", "ca.key", "-CAcreateserial", "-extfile", "names", "-days", "2"]
        openssl("x509", "-req", "-in", f"{name}.csr", "-out", f"{name}.pem", *signer)


TLS_PROGRAM = """
import redlockd
locks = redlockd.Client(**%r)
with locks.lock("green"):
    print(locks.get("green").state)
"""


@pytest.mark.skipif(not shutil.which("openssl"), reason="needs openssl")
def test_own_certificates(tmp_path: pathlib.Path) -> None:
    make_certificates(tmp_path)
    names = ("ca.pem", "gateway.pem", "gateway.key", "client.pem", "client.key")
    files = {name: str(tmp_path / name) for name in names}
    gateway = RealGateway(
        *("--data-dir", str(tmp_path / "data"), "--tls-cert-file", files["gateway.pem"]),
        *("--tls-key-file", files["gateway.key"], "--tls-client-ca-file", files["ca.pem"]),
    )
    url = gateway.url.replace("http:", "https:")
    try:
        certificates = {"cert_file": files["client.pem"], "key_file": files["client.key"]}
        locks = redlockd.Client(url, ca_file=files["ca.pem"], **certificates)
        with locks.lock("deploy"):
            assert locks.get("deploy").state == "held"
        for patch in PATCHES:
            arguments = {**certificates, "ca_file": files["ca.pem"]}
            assert run_program(f"{patch}\n{TLS_PROGRAM % arguments}", url) == "held"
        start = time.monotonic()
        with pytest.raises(redlockd.Unavailable, match="certificate"), redlockd.Client(url).lock("deploy"):
            pass
        assert time.monotonic() - start < 3
    finally:
        gateway.kill()


def test_simultaneous_connections_share_one_tls_context() -> None:
    certificates = Certificates(None, None, None)
    with ThreadPoolExecutor(20) as pool:
        contexts = list(pool.map(lambda _: certificates.context(), range(20)))
    assert len(set(map(id, contexts))) == 1


def test_the_advice_fits_the_failure(tmp_path: pathlib.Path) -> None:
    make_certificates(tmp_path)
    tls = f"--tls-cert-file={tmp_path}/gateway.pem", f"--tls-key-file={tmp_path}/gateway.key"
    gateway = RealGateway(f"--data-dir={tmp_path}/data", *tls)
    try:
        for host, ca_file, advice in [
            ("127.0.0.1", None, "ca_file="),
            ("localhost", tmp_path / "ca.pem", "certificate names"),
        ]:
            with pytest.raises(redlockd.Unavailable, match=advice) as caught:
                redlockd.Client(f"https://{host}:{gateway.port}", ca_file=ca_file).lock("advice").acquire()
            assert "Start a gateway" not in str(caught.value)
    finally:
        gateway.kill()
    with pytest.raises(redlockd.Unavailable, match="Start a gateway"):
        redlockd.Client(f"https://127.0.0.1:{gateway.port}").lock("advice").acquire()
