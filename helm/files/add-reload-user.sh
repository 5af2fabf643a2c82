#!/bin/sh
# Adds the user with which reload-certificate.sh logs in. Its password is new at each start, and never leaves the pod.
# A change to the commands of this file restarts all servers with TLS and passwords.
random=$(od -An -N32 -tx1 /dev/urandom)
printf %s "$random" | sha256sum | cut -c 1-64 >/run/valkey/reload-password
printf 'user reload on >%s +config|set\n' "$(cat /run/valkey/reload-password)" >>/run/valkey/users.acl
