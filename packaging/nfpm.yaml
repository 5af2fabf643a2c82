# The contents of the packages. packaging/build sets the variables.
name: redlockd
version: ${VERSION}
arch: ${ARCH}
maintainer: The authors of redlockd <redlockd@localhost>
description: |
  Lock server that speaks HTTP
  Cron jobs, CI steps and services in any language ask for a lock by its name.
  The locks live on three or five Redis or Valkey servers, or on this machine.
license: MIT OR Apache-2.0
section: net
priority: optional

contents:
  - {src: "${PROGRAM}", expand: true, dst: /usr/bin/redlockd, file_info: {mode: 0755}}
  - {src: packaging/redlockd.service, dst: /usr/lib/systemd/system/redlockd.service}
  - {src: packaging/redlockd.toml, dst: /etc/redlockd/redlockd.toml, type: config|noreplace}
  - {src: packaging/man/*.1, dst: /usr/share/man/man1/}
  - {src: packaging/completions/redlockd.bash, dst: /usr/share/bash-completion/completions/redlockd}
  - {src: packaging/completions/redlockd.fish, dst: /usr/share/fish/vendor_completions.d/redlockd.fish}
  - {src: packaging/completions/_redlockd, dst: /usr/share/zsh/vendor-completions/_redlockd, packager: deb}
  - {src: packaging/completions/_redlockd, dst: /usr/share/zsh/site-functions/_redlockd, packager: rpm}
  - {src: helm/files/alerts.yaml, dst: /usr/share/redlockd/alerts.yaml}
  - {src: helm/files/dashboard.json, dst: /usr/share/redlockd/dashboard.json}
  - {src: LICENSE-APACHE, dst: /usr/share/doc/redlockd/LICENSE-APACHE}
  - {src: LICENSE-MIT, dst: /usr/share/doc/redlockd/LICENSE-MIT}
  - {src: LICENSE-THIRD-PARTY, dst: /usr/share/doc/redlockd/LICENSE-THIRD-PARTY}
  - {src: CHANGELOG.md, dst: /usr/share/doc/redlockd/CHANGELOG.md}

scripts:
  postinstall: packaging/installed
  preremove: packaging/stop
  postremove: packaging/removed

overrides:
  deb:
    depends: [libc6]
  rpm:
    depends: [glibc]
