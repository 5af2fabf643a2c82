#!/bin/sh
# Makes a Valkey server load its certificate and key if they have changed. It runs in the readiness probe, without deciding
# its result. The server logs a failure and keeps its certificate, and the next probe retries. The first probe always reloads.
# A change to the commands of this file restarts all servers with TLS.
#
# The Unix socket works even if the server has accepted files with which no handshake succeeds.
sums=$(sha256sum /etc/valkey-tls/tls.crt /etc/valkey-tls/tls.key)
[ "$sums" = "$(cat /run/valkey/loaded 2>/dev/null)" ] || (
    if [ -e /run/valkey/reload-password ]; then
        REDISCLI_AUTH=$(cat /run/valkey/reload-password)
        export REDISCLI_AUTH
        set -- --user reload
    fi
    valkey-cli -e -s /run/valkey/socket "$@" config set tls-cert-file /etc/valkey-tls/tls.crt &&
        echo "$sums" >/run/valkey/loaded
)
