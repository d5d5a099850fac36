# The long suites of docs/testing.md. `make bench` needs an idle machine and `make test-bluetooth`
# needs virtual machines that keep real time, so neither runs here.
name: Long suites
on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  suite:
    name: make ${{ matrix.suite }}
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    strategy:
      fail-fast: false
      matrix:
        suite:
          - hunt SECONDS=3600
          - mutants SECONDS=18000
          - planted-bugs
          - lids
          - twins stopping catch-up full-lobby largest
          - soak
          - torture crash-points
          - fuzz growth
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - uses: actions/setup-python@e797f83bcb11b83ae66e0230d6156d7c80228e7c # v6.0.0
        with:
          python-version-file: .python-version
          cache: pip
          cache-dependency-path: requirements*.lock
      # The crash tests need strace, and some mutants are killed only by tests with these servers.
      - name: Install relays and strace
        run: |
          sudo apt-get update
          sudo apt-get install --yes caddy coturn haproxy mosquitto nats-server nginx strace
      - run: make --keep-going ${{ matrix.suite }}
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        if: failure()
        with:
          name: runs-${{ strategy.job-index }}
          path: runs
