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
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@6d4fd22b20465ccc0f7354476588e8df7c9ca0e0 # v7.1.0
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
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        if: failure()
        with:
          name: runs-${{ strategy.job-index }}
          path: runs
