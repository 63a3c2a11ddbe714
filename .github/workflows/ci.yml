name: ci

on: [push, pull_request]

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  gate:
    name: ${{ matrix.part }}
    runs-on: ubuntu-latest
    timeout-minutes: 45 # the limit of all parts together, so that a test that hangs reaches its own limit and is named
    strategy:
      fail-fast: false
      matrix:
        part: [check, fuzz, quick, promises 1/4, promises 2/4, promises 3/4, promises 4/4, chaos]
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the tests of upgrades take earlier releases from the history
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/run ${{ matrix.part }}
  builds:
    runs-on: ubuntu-latest
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/builds
