#!/bin/sh
# Writes the users of a Valkey server before it starts. A change to the commands of this file restarts all servers.
#
# POD           the name of the pod, which ends with its index
# SECRETS       the secrets whose passwords the server accepts, each mounted in /etc/valkey-passwords
# PERMISSIONS   the ACL rules of the user redlockd
# DEFAULT_USER  "off", or "on nopass"
#
# Only commands that are built into the shell get a password as an argument, so none shows in the list of processes.
set -eu
export LC_ALL=C
node=n$((${POD##*-} + 1))
hashes=
for secret in $SECRETS; do
    password=$(cat "/etc/valkey-passwords/$secret/$node") || true
    case $password in
    '' | *[!A-Za-z0-9._~-]*)
        echo "The secret $secret needs the key $node, with a password of only letters, digits and -._~" >&2
        exit 1
        ;;
    esac
    hashes="$hashes #$(printf %s "$password" | sha256sum | cut -c 1-64)"
done
# The readiness probe needs a copy, because the mounted secret can change while the server runs.
printf %s "$password" >/run/valkey/password
# The default user keeps its permissions even if it is off. The server replays the transactions in its append-only file as that
# user, and would silently drop them: https://github.com/valkey-io/valkey/issues/3983
printf 'user %s\n' "default $DEFAULT_USER ~* &* +@all" "redlockd on$hashes $PERMISSIONS" >/run/valkey/users.acl
