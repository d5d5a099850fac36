# Each target creates .venv and installs its dependencies on first use. See CONTRIBUTING.md.
PYTHON ?= python3
COMMA := ,
PYTHON_VERSION := $(shell cat .python-version)
VENV := .venv
BIN := $(VENV)/bin
PIP := $(BIN)/python -m pip --disable-pip-version-check --quiet
PYTEST := $(BIN)/python -m pytest -q

.PHONY: demo test test-all test-extended test-fast test-windows test-dist test-bluetooth test-server-guide programs generated page watch check coverage screenshots docs dist clean

demo: $(VENV)/.runtime
	$(BIN)/bitcraps demo

# A worker runs a whole module, so its fixtures are set up once. tests/conftest.py orders the modules.
BY_MODULE := --dist loadfile --no-loadscope-reorder

# Needs only Python. The type check covers the product, because the benchmarks import further packages.
test: $(VENV)/.test
	@$(MAKE) --no-print-directory -j2 mypy-product test-quick

test-all: test
	@$(MAKE) --no-print-directory test-extended

EXTENDED_CHECKS := check-js mypy-linux mypy-win32 mypy-darwin

# The part of `make test-all` that `make test` leaves out. `STRICT=1` makes a missing program a failure.
test-extended: programs
	@$(MAKE) --no-print-directory -j4 $(EXTENDED_CHECKS)
	$(PYTEST) -n auto $(BY_MODULE) $(REQUIRE_PROGRAMS) -m extended

REQUIRE_PROGRAMS := $(if $(STRICT),--require-programs)

# The tests of `make test` without the smoke tests. They are CPU-bound, so use one worker per core.
test-fast: $(VENV)/.test
	$(PYTEST) -n logical --dist worksteal -m "not smoke and not extended"

# Installs the programs that the extended tests need, if it may. Otherwise it names them.
programs: $(VENV)/.dev
	@$(BIN)/python -m tests.programs

.PHONY: test-quick mypy-product
test-quick: check-python
	$(PYTEST) -n logical $(BY_MODULE) -m "not extended"

# It shares its cache with `mypy-linux`, which then has only the benchmarks and examples left to check.
mypy-product: $(VENV)/.test
	$(BIN)/mypy --platform linux --cache-dir .mypy_cache/linux -p node -p consensus -p transport -p netsim

# The suite on Windows CPython under Wine, then a table of Windows and Linux nodes. `ARGS` selects tests.
test-windows: programs $(VENV)/.wine
	$(BIN)/python -m tests.windows $(ARGS)

# Games over two real versions of BlueZ, in virtual machines. Needs root. `ARGS` goes to pytest.
test-bluetooth: $(VENV)/.test
	$(BIN)/python -m tests.bluetooth_lab $(ARGS)

# The server guide's steps for systemd, in containers with a minimal Debian. Needs root, and downloads.
test-server-guide: $(VENV)/.test
	$(BIN)/python -m tests.server_guide $(ARGS)

# Rewrites every generated and golden file. It uses one process, because some tests share a file.
generated: $(VENV)/.dev
	$(PYTEST) -m generated --rewrite
	@$(PYTEST) tests/node/web/test_bundle.py >/dev/null || $(MAKE) --no-print-directory page

# Builds node/web/static from node/web/page. Needs Node.js.
page: node_modules/.installed
	npm run --silent build

# Runs the app with a page that has source maps, and that is rebuilt after each change.
watch: $(VENV)/.runtime node_modules/.installed
	npm run --silent build -- --watch runs/page -- $(BIN)/bitcraps $(or $(ARGS),app --data runs/watch)

# The checks are independent, and mypy uses one core, so they run in parallel.
check: $(VENV)/.dev
	@$(MAKE) --no-print-directory -j5 check-python $(EXTENDED_CHECKS)

.PHONY: check-python check-js mypy-linux mypy-win32 mypy-darwin
check-python: $(VENV)/.test
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/lint-imports --no-cache --no-logo

mypy-linux mypy-win32 mypy-darwin: mypy-%: $(VENV)/.dev
	$(BIN)/mypy --platform $* --cache-dir .mypy_cache/$*

check-js:
ifneq ($(shell command -v npm),)
	$(MAKE) node_modules/.installed
	npm run --silent check
else
	@echo "Node.js is not installed, so the JavaScript was not checked."
endif

# Branch coverage of the product, including the processes that the tests start. `ARGS` selects tests.
coverage: programs
	$(BIN)/python -m coverage erase
	$(BIN)/python -m coverage run -m pytest -q -n auto $(BY_MODULE) $(ARGS)
	$(BIN)/python -m coverage combine --quiet
	$(BIN)/python -m coverage report

# New seeds and the release check. See docs/testing.md.
.PHONY: hunt release-check release-tests release-hunt release-systems release-load release-faults release-fuzz

# New seeds of the seeded tests and of the scenarios, on all cores.
hunt: $(VENV)/.dev
	$(BIN)/python -m tests.hunt --seconds $(or $(SECONDS),300)

STRESS := $(BIN)/python -m tests.stress
BALANCED_CROWD := $(BIN)/python -m bench.crowd --computers 4 --balancer haproxy --guests 20 \
  --rolls 1 --seconds 1 --faults isolate
# Differs from run to run, unless `SEED` is given. Make prints it with each command.
NEW_SEED = $(or $(SEED),$(shell date +%s))
# Users may have a newer Python than the one in .python-version.
NEWEST_PYTHON := python3.15
WITH_NEWEST := PYTHON=$(NEWEST_PYTHON) VENV=$(VENV)/$(NEWEST_PYTHON)
# The tests of the code that uses files, sockets and processes most directly.
WINDOWS_TESTS := tests/transport tests/e2e/test_update.py tests/e2e/test_frozen_groups.py \
  tests/node/cli/test_cli.py \
  $(addprefix tests/node/,app control lifecycle network recording results runtime storage terminal)

# Run it once on a release candidate. It installs first, and a failed part does not stop the others.
# The tests come last, because CI has already run most of them on the candidate.
release-check: programs $(VENV)/.wine $(VENV)/.dist
	$(MAKE) $(WITH_NEWEST) $(VENV)/$(NEWEST_PYTHON)/.test
	$(MAKE) -j1 --keep-going release-hunt release-load release-faults release-systems release-fuzz release-tests

release-hunt: $(VENV)/.dev
	$(MAKE) hunt SECONDS=900
	$(STRESS) groups --first $(NEW_SEED)
	$(STRESS) groups --first $(NEW_SEED) --founders 4 --seeds 60
	GAME_EXAMPLES=500 NETSIM_EXAMPLES=100 $(PYTEST) -n logical --dist worksteal \
	  tests/node/game/craps/test_settles.py tests/simulated/test_stateful.py

release-load: floods
	$(BIN)/python -m bench.flood --flood everything
	$(BIN)/python -m bench.crowd --guests 1000 --bare
	$(BIN)/python -m bench.crowd --guests 1000 --rolls 3
	$(BALANCED_CROWD)

release-faults: $(VENV)/.dev
	$(STRESS) crash-recovery --seed $(NEW_SEED)
	$(STRESS) crash-points --stride 5 --seed $(NEW_SEED)
	$(STRESS) lids --stride 16 --seed $(NEW_SEED)

release-systems: $(VENV)/.dev
	$(MAKE) test-windows ARGS="-n logical --dist worksteal -m 'not simulation' $(WINDOWS_TESTS)"
	$(MAKE) test-windows ARGS=--mixed-table
	$(MAKE) test-server-guide
	$(MAKE) test-dist
	$(BIN)/python -m bench.startup --runs 9 --standalone dist/bitcraps-linux-x86_64

release-fuzz:
	$(MAKE) fuzz SECONDS=240

release-tests:
	$(MAKE) test-all STRICT=1
	$(MAKE) test $(WITH_NEWEST)
	$(MAKE) docs

# The long suites. docs/testing.md says after which changes to run each.
.PHONY: mutants planted-bugs lids twins soak floods stopping catch-up full-lobby largest torture crash-points fuzz growth bench

# Mutation testing: disable each check in turn and expect a test to fail. ONLY selects areas or modules.
mutants: $(VENV)/.dev
	nice $(BIN)/python -m tests.mutation --seconds $(or $(SECONDS),3600) $(ONLY)

# Plant each bug in turn and expect the simulator to find it. `ONLY` selects bugs.
planted-bugs: $(VENV)/.test
	$(BIN)/python -m tests.planted $(addprefix --bug=,$(ONLY))

# Close a lid and cut the power at every message of a roll, a move and a return.
lids: $(VENV)/.dev
	$(STRESS) lids

# All Twins scenarios (one validator runs as two nodes) for four validators and three views,
# and samples of those for five and seven.
twins: $(VENV)/.dev
	$(STRESS) twins
	$(STRESS) twins --validators 5 --sample 30
	$(STRESS) twins --validators 7 --sample 15

# 15 minutes of node processes under injected faults, then the flood tests.
soak: $(VENV)/.dev
	$(BIN)/netsim run processes --seed $(NEW_SEED)
	$(BIN)/netsim run soak --seed $(NEW_SEED)
	@$(MAKE) --no-print-directory floods

# A member, 16 followers and a million datagrams flood a table of node processes.
floods: $(VENV)/.dev
	$(STRESS) flood --seconds 60
	$(STRESS) flood --seconds 20 --followers 16
	$(STRESS) flood --seconds 60 --datagrams 1000000

# A validator tries to gain chips by stopping a game.
stopping: $(VENV)/.dev
	$(STRESS) stopping

# A validator that missed 10,000 blocks and a new member both sync from a single honest peer.
catch-up: $(VENV)/.dev
	$(STRESS) catch-up --seed $(NEW_SEED)

# 24 programs go from a full lobby through Play again and Continue.
full-lobby: $(VENV)/.dev
	$(STRESS) full-lobby --seed $(NEW_SEED)

# The largest table that each tier of the simulator accepts.
largest: $(VENV)/.dev
	$(BIN)/netsim run tests/stress/largest/core.toml --seed $(NEW_SEED)
	$(BIN)/netsim run tests/stress/largest/process.toml --seed $(NEW_SEED)
	$(BIN)/netsim run tests/stress/largest/node.toml --seed $(NEW_SEED)

# Kill node processes and inject disk and clock faults. The next run continues with new rounds.
torture: $(VENV)/.dev
	nice $(STRESS) crash-recovery $(if $(KILLS),--kills $(KILLS),--seconds $(or $(SECONDS),600))

# Inject a kill and a full disk at every write of a node process, and an I/O error at every sync.
crash-points: $(VENV)/.dev
	nice $(STRESS) crash-points

# Coverage-guided fuzzing of all parsers, on two cores. Runs are resumable. `TARGETS` selects some.
fuzz: $(VENV)/.dev
	nice $(BIN)/python -m tests.fuzz --seconds $(or $(SECONDS),1800) $(TARGETS)

# Search for inputs that a parser needs more than linear time for.
growth: $(VENV)/.dev
	$(BIN)/python -m tests.fuzz.growth --first $(NEW_SEED)

# A benchmark fails if it misses a target. Some targets are times, so use an idle machine.
bench: programs
	$(BIN)/python -m bench.commit --clients 1 --rate 5 --runs 5
	$(BIN)/python -m bench.commit --clients 256 --open --against HEAD
	$(BIN)/python -m bench.commit --peers --workload repeated --clients 1 256 2048 --seconds 2 --runs 3
	$(BIN)/python -m bench.runtime --json
	$(BIN)/python -m bench.startup
	$(BIN)/python -m bench.commands --seed $(NEW_SEED)
	$(BIN)/python -m bench.server
	$(BIN)/python -m bench.agreement --validators 4 16 31 --json
	$(BIN)/python -m bench.agreement --followers 48 --shared-mbit 50
	$(BIN)/python -m bench.messages --json
	$(BIN)/python -m bench.game --json
	$(BIN)/python -m bench.crowd --guests 64 --computers 2 --rolls 3
	$(BALANCED_CROWD)
	$(BIN)/python -m bench.crowd --guests 16 --bare
	$(BIN)/python -m bench.flood
	$(BIN)/python -m bench.flood --flood everything --nginx
	$(BIN)/python -m bench.web
	$(BIN)/python -m bench.internet
	$(BIN)/python -m bench.bluetooth
	$(BIN)/python -m bench.latency
	$(BIN)/python -m bench.diagnosis --seeds 1000..1004 --pairs 0
	$(BIN)/python -m bench.catch_up --blocks 2500 --processes --json
	$(BIN)/python -m bench.proofs --json
	$(BIN)/python -m bench.transports --json
	$(BIN)/netsim run thousand --seed $(NEW_SEED) --no-save
	$(BIN)/netsim run tenthousand --seed $(NEW_SEED) --no-save

# The main states of the web UI during a demo game, for manual review, and the README's pictures.
screenshots: programs
	$(BIN)/python -m tests.node.web.screenshots $(or $(DIR),runs/screenshots)
	$(BIN)/python -m tests.docs.pictures $(or $(DIR),runs/screenshots)

# The documentation as a static site, with references generated from the code. Warnings are errors.
docs: $(VENV)/.dev
	$(BIN)/python -m tests.docs.build $(or $(DIR),runs/docs)

# One file for this system that needs no Python, in dist/. See docs/how-to/build-and-release.md.
dist: $(VENV)/.dist
	$(BIN)/python -m PyInstaller --clean --log-level WARN --workpath $(VENV)/build .ci/standalone/bitcraps.spec

# Builds that file, and the one for Windows under Wine. They then play each other. Needs root.
test-dist: programs dist $(VENV)/.wine
	$(BIN)/python -m tests.windows --standalone

# Regenerates the lock files from pyproject.toml and package.json. Needs Node.js. It keeps the pinned
# versions, except those of the Python packages in `UPGRADE`. `UPGRADE=all` upgrades everything.
.PHONY: locks
UPGRADES_ALL := $(filter all,$(UPGRADE))
LOCK := $(BIN)/uv pip compile --quiet --universal --python-version $(PYTHON_VERSION) --generate-hashes \
  --no-emit-index-url --no-header --no-annotate \
  $(if $(UPGRADES_ALL),--upgrade,$(addprefix --upgrade-package=,$(UPGRADE)))
# The lock files are installed into one environment, so they all take their versions from the largest.
LOCK_LIKE_DEV := $(LOCK) --constraints requirements-dev.lock
PRINT_BUILD_REQUIREMENTS := $(BIN)/python -c 'import sys, tomllib; \
  print(*tomllib.load(sys.stdin.buffer)["build-system"]["requires"], sep="\n")' < pyproject.toml
locks: $(VENV)/.dev
	$(LOCK) pyproject.toml --all-extras --group dev -o requirements-dev.lock
	$(LOCK_LIKE_DEV) pyproject.toml --extra ble --extra metrics --group test -o requirements-test.lock
	$(LOCK_LIKE_DEV) --group dist -o requirements-dist.lock
	$(PRINT_BUILD_REQUIREMENTS) | $(LOCK_LIKE_DEV) pyproject.toml - -o requirements.lock
	npm $(if $(UPGRADES_ALL),update,install) --package-lock-only --ignore-scripts --no-audit --no-fund

$(VENV)/.wine: $(VENV)/.dev
	@command -v wine >/dev/null || $(BIN)/python -m tests.programs --no-install-recommends wine wine64 binutils
	@touch $@

IS_NEW_ENOUGH := -c 'import sys; sys.exit(sys.version_info < ($(subst .,$(COMMA),$(PYTHON_VERSION))))'
IS_USABLE := { $(BIN)/python $(IS_NEW_ENOUGH) && $(BIN)/python -c 'import pip'; } 2>/dev/null

# An environment is replaced if its Python is too old or gone. Everything is then installed again.
$(VENV)/.python: .python-version $(if $(realpath $(BIN)/python),,FORCE)
	@$(IS_USABLE) || $(MAKE) --no-print-directory new-venv
	@touch $@

.PHONY: FORCE new-venv
# It deletes only in a virtual environment, and keeps what else is stored there.
EMPTY_VENV := [ ! -f "$(VENV)/pyvenv.cfg" ] || rm -rf "$(BIN)" "$(VENV)/lib"
# If that environment is activated, `PYTHON` is one of the links that are about to be deleted.
PRINT_REAL_PATH := -c 'import os, sys; print(os.path.realpath(sys.executable))'

new-venv:
	@$(PYTHON) $(IS_NEW_ENOUGH) 2>/dev/null || \
	  { echo "BitCraps needs Python $(PYTHON_VERSION) or newer, but $(PYTHON) is $$($(PYTHON) --version 2>/dev/null || echo missing)."; \
	    echo "Install the latest Python. If its command is not python3, run make with PYTHON=PATH."; exit 2; }
	@$(PYTHON) -c 'import venv, ensurepip' 2>/dev/null || \
	  { echo "Python's venv module is missing. On Debian or Ubuntu: apt install python3-venv"; exit 2; }
	@python=$$($(PYTHON) $(PRINT_REAL_PATH)); $(EMPTY_VENV); "$$python" -m venv $(VENV)

$(VENV)/.runtime: requirements.lock pyproject.toml $(VENV)/.python
	$(PIP) install --require-hashes -r requirements.lock
	$(PIP) install --no-deps --no-build-isolation -e .
	@touch $@

$(VENV)/.test: requirements-test.lock $(VENV)/.runtime
	$(PIP) install --require-hashes -r requirements-test.lock
	@touch $@

$(VENV)/.dev: requirements-dev.lock $(VENV)/.test
	$(PIP) install --require-hashes -r requirements-dev.lock
	@touch $@

$(VENV)/.dist: requirements-dist.lock $(VENV)/.test
	$(PIP) install --require-hashes -r requirements-dist.lock
	@touch $@

# npm's own .package-lock.json cannot be the stamp, because `make locks` rewrites it and installs nothing.
node_modules/.installed: package-lock.json
	npm ci --silent --ignore-scripts
	@touch $@

clean:
	rm -rf $(VENV) node_modules .mypy_cache .ruff_cache .pytest_cache .hypothesis
