"""Renews the certificate of the chart's servers."""

import ssl
import time

import api
from sandbox import eventually
from user import Release, blocks

NAMESPACE, NEW_CA, SIGN, CREATE_SECRET = blocks("Install it")[2].replace("\\\n", "").splitlines()
REPLACE_SECRET = f"{CREATE_SECRET} --dry-run=client --output yaml | kubectl replace --filename -"
RENEW = f"{NAMESPACE}\n{SIGN}\n{REPLACE_SECRET}"
# Of OpenSSL 3.0's commands, only `ca` can sign for less than a day.
CA_SETTINGS = "[short]\ndatabase=index\nserial=serial\npolicy=names\ncopy_extensions=copy\n[names]\ncommonName=supplied\n"


def wait_until_served(release: Release) -> None:
    """Waits until every server presents valkey.crt."""

    def is_served() -> bool:
        try:
            served = {ssl.get_server_certificate((pod["status"]["podIP"], 6379)) for pod in release.pods("valkey")}
        except OSError:
            return False
        return served == {(release.directory / "valkey.crt").read_text()}

    eventually("the servers present the certificate", is_served)


def runs(release: Release) -> list[tuple[str, int]]:
    return [(pod["metadata"]["uid"], pod["status"]["containerStatuses"][0]["restartCount"]) for pod in release.pods("valkey")]


def outlive_a_certificate(release: Release) -> None:
    """Renews a short certificate, at first only by half, and replaces the gateways after its expiry."""
    before, expiry = runs(release), time.time() + 15
    (release.directory / "ca.conf").write_text(CA_SETTINGS)
    release.run(f"""touch index
        openssl x509 -x509toreq -copy_extensions copy -ext subjectAltName -in valkey.crt -key valkey.key -out request
        openssl ca -batch -notext -config ca.conf -name short -create_serial -md sha256 -outdir . -in request -out valkey.crt \\
            -cert valkey-ca.crt -keyfile valkey-ca.key -enddate {time.strftime("%y%m%d%H%M%SZ", time.gmtime(expiry))}
        {REPLACE_SECRET}""")
    wait_until_served(release)

    release.run(f"openssl genrsa -out valkey.key\n{REPLACE_SECRET}")
    # Three failed probes would make a server unready.
    eventually("a server logs four failures", lambda: release.logs("*-valkey-0").count("Failed applying new configuration") >= 4)
    assert all(map(api.is_ready, release.pods("valkey")))
    wait_until_served(release)

    release.run(RENEW)
    wait_until_served(release)
    eventually("the short certificate has expired", lambda: time.time() > expiry + 1)
    release.run("kubectl rollout restart deployment/redlockd")
    release.wait_for_rollout()
    assert runs(release) == before
