# Two commands do all the set-up: `make demo` and `make test`. CONTRIBUTING.md says what the others do.
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
PIP := $(BIN)/python -m pip --disable-pip-version-check --quiet

.PHONY: demo test check coverage sweep soak torture strikes bench twins absence mutants shots clean

demo: $(VENV)/.runtime
	$(BIN)/bitcraps demo

test: check $(VENV)/.browser $(VENV)/.router
	$(BIN)/python -m pytest -q -n auto --dist worksteal

check: $(VENV)/.dev
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy

coverage: $(VENV)/.dev
	$(BIN)/python -m coverage run -m pytest -q tests/consensus tests/node/game tests/netsim tests/simulated tests/wire
	$(BIN)/python -m coverage report

sweep: $(VENV)/.dev
	for scenario in squall swarm wipes ailing partition crashes equivocator coalition flood churn cities party twins conspiracy nodes narrow datagrams line homes; do \
	  $(BIN)/netsim sweep $$scenario --seeds 0..$(or $(SEEDS),1999) || exit 1; \
	done
	$(BIN)/netsim selftest
	$(BIN)/python -m pytest -q -m long
	GAME_EXAMPLES=$(or $(SEEDS),1999) $(BIN)/python -m pytest -q tests/node/game/craps/test_settles.py
	NETSIM_EXAMPLES=$(or $(SEEDS),1999) $(BIN)/python -m pytest -q tests/simulated/test_stateful.py

# A quarter of an hour of real processes; `SEED` draws other faults.
soak: $(VENV)/.dev
	$(BIN)/netsim run soak --seed $(or $(SEED),1)
	$(BIN)/python -m netsim.stress.flood --seconds 120
	$(BIN)/python -m netsim.stress.flood --seconds 60 --datagrams 1000000

# Real nodes that are killed and let down by disks and clocks; the next run goes on with other rounds.
torture: $(VENV)/.dev
	nice $(BIN)/python -m netsim.stress.crash_recovery --seconds $(or $(SECONDS),600)

# A real node that is killed at each write of a short run, finds the disk full at each, fails at each sync.
strikes: $(VENV)/.dev
	nice $(BIN)/python -m netsim.stress.crash_points

bench: $(VENV)/.dev
	$(BIN)/python -m bench.commit --nodes 4 --clients 256 --seconds 5 --json
	$(BIN)/python -m bench.runtime --json
	$(BIN)/python -m bench.agreement --voters 4 16 31 --json
	$(BIN)/python -m bench.game --json
	$(BIN)/python -m bench.catch_up --blocks 2500 --processes --json
	$(BIN)/python -m bench.proofs --json
	$(BIN)/python -m bench.recorder --json
	$(BIN)/python -m bench.transports --json

# Every scenario of one validator that is two, at a table of four over three views.
twins: $(VENV)/.dev
	$(BIN)/python -m netsim.byzantine.twins

# A voter that missed 10,000 blocks and a newcomer with nothing, with one honest peer to learn from.
absence: $(VENV)/.dev
	$(BIN)/python -m netsim.stress.catch_up

# The rules of the protocol without one check at a time; it goes on where it was stopped.
mutants: $(VENV)/.dev
	nice $(BIN)/python -m tests.mutants --seconds $(or $(SECONDS),3600)

# Pictures of the page's main states, taken while a demo is played; to be looked at.
shots: $(VENV)/.dev $(VENV)/.browser
	$(BIN)/python -m tests.node.client.web.screenshots $(or $(DIR),runs/shots)

# The page is tested in a real browser, home routers with that of Linux: these are no Python packages.
$(VENV)/.browser: PROGRAM = chromium
$(VENV)/.browser: PACKAGE = chromium
$(VENV)/.router: PROGRAM = nft
$(VENV)/.router: PACKAGE = nftables
$(VENV)/.browser $(VENV)/.router:
	@command -v $(PROGRAM) >/dev/null || { [ "$$(id -u)" = 0 ] && command -v apt-get >/dev/null && \
	  apt-get -qq update && DEBIAN_FRONTEND=noninteractive apt-get -qq install -y $(PACKAGE) >/dev/null; } || \
	  echo "Without $(PROGRAM) a part is not tested here. On Debian or Ubuntu: apt install $(PACKAGE)"
	@touch $@

$(VENV)/bin/python:
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null || \
	  { echo "BitCraps needs Python 3.11 or newer, and $(PYTHON) is none. Try: make PYTHON=python3.12 $(MAKECMDGOALS)"; exit 2; }
	@$(PYTHON) -c 'import venv, ensurepip' 2>/dev/null || \
	  { echo "Python's venv module is missing. On Debian or Ubuntu: apt install python3-venv"; exit 2; }
	$(PYTHON) -m venv $(VENV)

$(VENV)/.runtime: requirements.lock pyproject.toml | $(VENV)/bin/python
	$(PIP) install --require-hashes -r requirements.lock
	$(PIP) install --no-deps --no-build-isolation -e .
	@touch $@

$(VENV)/.dev: requirements-dev.lock $(VENV)/.runtime
	$(PIP) install --require-hashes -r requirements-dev.lock
	@touch $@

clean:
	rm -rf $(VENV) .mypy_cache .ruff_cache .pytest_cache .hypothesis
