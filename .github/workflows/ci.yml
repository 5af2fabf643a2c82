name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

env:
  CARGO_INCREMENTAL: "0"

jobs:
  gate:
    name: Gate on Linux
    runs-on: ubuntu-24.04
    timeout-minutes: 150 # A private repository gets a runner with two processors.
    # Debian 12 has Python 3.11, and the packages that the steps install.
    container:
      image: rust:1.100-bookworm
      # The step `packages` boots Debian with systemd-nspawn, which needs root, privileges and a tmpfs in /run.
      # --init reaps the orphans of processes that tests kill. The gate keeps its temporary files in /dev/shm.
      options: --privileged --init --tmpfs /run --tmpfs /dev/shm:exec
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # The step `released` builds earlier commits.
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-version: 2.9.0-0
          init-shell: none
      - name: Prepare the container
        run: |
          # The checkout belongs to the user of the runner, not to root.
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
          tests/install python3=python3
      # Tools and released programs. Each is named by a hash of its inputs, so an older cache is still of use.
      - uses: actions/cache@v5
        with:
          path: ~/.cache/redlockd-ci
          key: gate-${{ hashFiles('.ci/**', 'tests/**/run', 'tests/external/packages/check', 'tests/released/build', 'tests/released/versions') }}
          restore-keys: gate-
      - run: .ci/run
        env:
          TEST_GATE_SECONDS: 8400 # The steps above also count towards the 150 minutes.
      - if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: logs
          path: target/ci/*.log
          if-no-files-found: ignore
          retention-days: 14

  advisories:
    name: Security advisories of the crates
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-version: 2.9.0-0
          init-shell: none
      - run: .ci/steps/lint/7-dependencies advisories

  python:
    name: Python client on Python ${{ matrix.python }}
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        include: # The oldest and the newest supported version. The gate has 3.11.
          - {python: "3.9", requirements: requirements-3.9.txt}
          - {python: "3.15", requirements: requirements.txt}
    env:
      RUSTUP_TOOLCHAIN: 1.100.1
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: tests/install redis-server=redis-server openssl=openssl
      - run: cargo build --locked
      - run: |
          pip install . -r tests/${{ matrix.requirements }}
          # Most tests only wait for leases.
          pytest -q -rfEs -n 4 -m 'not busy'
          pytest -q -rfEs -m busy
        working-directory: clients/python
        env:
          # Tests are skipped if they find no gateway, but fail if this one is missing.
          TEST_REDLOCKD: ${{ github.workspace }}/target/debug/redlockd

  kind:
    name: Image, chart and compose
    # This runner has Docker, kind, kubectl and Helm.
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: kind create cluster --wait 5m
      - run: tests/external/deploy/try-it
      - run: docker compose up --wait
      - run: curl --fail-with-body -d ttl=30s http://127.0.0.1:8080/locks/demo
      - name: Grafana has the dashboard, and Prometheus scrapes the gateway
        timeout-minutes: 3
        run: |
          until curl -fsS http://127.0.0.1:3000/api/dashboards/home | grep -c redlockd_; do sleep 2; done
          until curl -fsS -d query=redlockd_nodes_voting http://127.0.0.1:9090/api/v1/query | jq -e '.data.result[0]'; do sleep 2; done

  macos:
    name: Quick tests on macOS
    runs-on: macos-15
    timeout-minutes: 45
    env:
      RUSTUP_TOOLCHAIN: 1.100.1
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo build --locked
      - run: tests/run
