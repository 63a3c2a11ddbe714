name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  run:
    name: ${{ matrix.command }}
    runs-on: ubuntu-latest
    container:
      # Ubuntu has Chromium only as a snap. The privileges let the tests create namespaces and mount a small disk.
      image: node:26-bookworm
      options: --init --privileged
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        command:
          - bin/test --full --part 1/4
          - bin/test --full --part 2/4
          - bin/test --full --part 3/4
          - bin/test --full --part 4/4
          - bin/test-versions lowest
          - bin/test-versions newest
          - bin/test-versions frameworks
          - bin/chaos
          - bin/fuzz --seconds 600
          - bin/mutants --witnesses
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the tests of upgrades take earlier releases from the history
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: mamba-org/setup-micromamba@v2
      - run: bin/install-programs
      - run: ${{ matrix.command }}
