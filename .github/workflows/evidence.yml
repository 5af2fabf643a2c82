name: Evidence

on:
  schedule:
    - cron: "17 3 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  random:
    name: Long random tests with new seeds
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      image: rust:1.100-bookworm
      # --init reaps the orphans of processes that tests kill. Embedded nodes keep their data in /dev/shm.
      options: --init --tmpfs /dev/shm
    env:
      CARGO_INCREMENTAL: "0"
      # The first seed. Each run has a million of its own, and running it again repeats them.
      TEST_SEED: ${{ github.run_number }}000000
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      # The model does not depend on the seed.
      - run: "tests/evidence --skip model::"
