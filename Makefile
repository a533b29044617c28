# Everything a person or CI does here is a target of this file; `make` alone lists them.
# The environment is made on first use and again when pyproject.toml changes.

PYTHON ?= python3
# Further arguments of a target's program: make test ARGS='tests/kv -x'
ARGS ?=

VENV := .venv
BIN := $(VENV)/bin
# The environment has two stages: what a server takes, and what developers use besides.
RUNNABLE := $(VENV)/.runnable
STAMP := $(VENV)/.installed
WHEEL_CHECK := build/wheel-check
COVERAGE := build/coverage
LOWEST := build/lowest
PROGRAMS := build/programs
CONDA := build/conda

export PIP_DISABLE_PIP_VERSION_CHECK := 1
export PIP_ROOT_USER_ACTION := ignore

.DEFAULT_GOAL := help
.DELETE_ON_ERROR:
.PHONY: help venv compile run cluster test test-library test-conda test-lowest tools servers programs lint format wheel wheel-compiled wheel-interpreted test-wheels bench bench-compare bench-library bench-job-queues bench-failover fuzz fuzz-lua litmus mutate sim sim-transactions mutants crash crash-real diff-redis commands nemesis coverage coverage-core coverage-storage clean

help: ## List the targets
	@sed -n 's/^\([a-z-]*\):.*## \(.*\)/  make \1\t\2/p' $(firstword $(MAKEFILE_LIST)) | expand -t 21

venv: $(STAMP) ## Make .venv with everything for running, testing and linting
	@echo "$(VENV) is ready"

$(RUNNABLE): pyproject.toml
	@command -v '$(PYTHON)' > /dev/null || { \
	  echo "rafter needs Python 3.11 or newer, and there is no '$(PYTHON)'. Name one: make PYTHON=/path/to/python3" >&2; exit 1; }
	@'$(PYTHON)' -c 'import sys; sys.exit(sys.version_info < (3, 11))' || { \
	  echo "rafter needs Python 3.11 or newer; '$(PYTHON)' is $$('$(PYTHON)' --version 2>&1). Name another: make PYTHON=python3.12" >&2; exit 1; }
	@'$(PYTHON)' -c 'import ensurepip, venv' 2> /dev/null || { \
	  echo "'$(PYTHON)' cannot make environments. On Debian and Ubuntu: apt-get install python3-venv" >&2; exit 1; }
	@echo "Making $(VENV) (once; later runs reuse it)"
	@'$(PYTHON)' -m venv $(VENV)
	@echo "Installing what compiles rafter"
	@$(BIN)/python -m pip install --quiet hatchling editables setuptools 'mypy[mypyc]>=1.15'
	$(COMPILE)
	@touch $@

# Without a C compiler everything runs interpreted: the compiler says so, and the rest goes on.
# So it does without a word if RAFTER_COMPILE=0 asks for it; with 1, what cannot compile fails.
# mypyc uses one processor, so the libraries of the server are installed meanwhile.
INSTALL := $(BIN)/python -m pip install --quiet --no-build-isolation
define COMPILE
@RAFTER_COMPILE=0 $(INSTALL) --editable '.[server]' & libraries=$$!; \
  [ "$$RAFTER_COMPILE" = 0 ] || $(BIN)/python -m compiling.compiler || [ "$$RAFTER_COMPILE" != 1 ]; compiled=$$?; \
  wait $$libraries && exit $$compiled
@echo "Installing rafter in $(VENV)"
@$(INSTALL) --no-deps --editable .
endef

compile: $(RUNNABLE) ## Compile the hot path again, after edits; until then all runs interpreted
	$(COMPILE)

$(STAMP): $(RUNNABLE)
	@echo "Installing the tools of developers"
	@$(INSTALL) --editable '.[dev]'
	@touch $@

run: $(RUNNABLE) ## Start a server on 127.0.0.1:7379 in the foreground (Ctrl-C stops it)
	@exec $(BIN)/rafterd --banner $(ARGS)

cluster: $(RUNNABLE) ## Start three nodes on this machine in the foreground, to try failover
	@exec $(BIN)/python -m rafterd.local_cluster $(ARGS)

# All tests take three processes: many wait for nodes or for the clock. Those that are chosen run in
# one, which may have the terminal (--pdb).
# They start Python hundreds of times: much faster from bytecode, whatever the environment says.
test: export PYTHONDONTWRITEBYTECODE :=
# The first time, pytest rewrites the assertions of all modules, which takes half a minute of CPU.
# Each of the three processes would do it for itself, all at once. What is wrong shows in the run.
REWRITE = printf '%s\n' tests/*/ | xargs -P 2 -n 6 $(BIN)/python -m pytest --collect-only -qq > /dev/null 2>&1
test: $(STAMP) tools $(if $(ARGS),,programs) ## Run all tests
	$(if $(ARGS),,@$(REWRITE) || true)
	$(BIN)/python -m pytest -rs $(or $(ARGS),--numprocesses 3)

# The wheel reuses build/compiled, so this takes seconds after `make compile`.
test-library: export RAFTER_COMPILE := 1
test-library: $(RUNNABLE) ## Run a library example on the compiled wheel, installed without extras
	set -e; outside=$$(mktemp -d); trap 'rm -rf "$$outside"' EXIT; unset PYTHONPATH; \
	  $(BIN)/python -m pip wheel --quiet --no-deps --no-build-isolation --wheel-dir "$$outside" .; \
	  $(BIN)/python -m venv "$$outside/venv"; \
	  cp examples/counter.py "$$outside"; \
	  cd "$$outside"; \
	  venv/bin/python -m pip install --quiet ./*.whl; \
	  venv/bin/python -c 'import rafterd.testing, rafter_kv.compilation as build; assert build.is_compiled()'; \
	  timeout 60 venv/bin/python counter.py

# This Python has neither os.memfd_create nor file seals, so shards are linked by sockets.
# A loopback address of its own lets this run beside `make test`.
test-conda: export RAFTER_COMPILE := 0
test-conda: tools ## Run a library example and a server, interpreted, on conda-forge's Python 3.14
	[ -d $(CONDA)/python/bin ] || micromamba create --quiet --yes --prefix '$(CURDIR)/$(CONDA)/python' \
	  --override-channels --channel conda-forge python=3.14 pip
	set -e; outside=$$(mktemp -d); trap 'rm -rf "$$outside"' EXIT; unset PYTHONPATH; \
	  bin='$(CURDIR)/$(CONDA)/python/bin'; host=127.0.3.14; \
	  "$$bin/python" -m pip install --quiet '.[server]'; \
	  cd "$$outside"; \
	  sed "s/127.0.0.1/$$host/g" '$(CURDIR)/examples/counter.py' > counter.py; \
	  timeout 60 "$$bin/python" counter.py; \
	  timeout 60 "$$bin/rafterd" --shards 2 --log-level warning --data-dir server --client-listen $$host:22880 \
	    --peer-listen $$host:22885 --http-listen $$host:22889 & server=$$!; \
	  trap 'kill $$server && wait $$server; rm -rf "$$outside"' EXIT; \
	  until redis-cli -h $$host -p 22880 MSET a 1 b 2 c 3 d 4 2> /dev/null | grep -qx OK; do kill -0 $$server; sleep 1; done; \
	  [ "$$(redis-cli -h $$host -p 22880 MGET a b c d | xargs)" = '1 2 3 4' ]

# Nothing is compiled for this environment, so the hot path is tested interpreted as well.
test-lowest: export PYTHONDONTWRITEBYTECODE :=
test-lowest: tools ## Run the quick tests interpreted, with the lowest version of each dependency
	'$(PYTHON)' -m venv --clear $(LOWEST)
	$(LOWEST)/bin/python -m pip install --quiet $$('$(PYTHON)' -m tests.lowest)
	$(LOWEST)/bin/python -m pytest -rs \
	  $(or $(ARGS),--numprocesses 3 -m 'not long' tests/core tests/kv tests/transport tests/daemon)

# Some tests drive programs that are not Python packages. A machine of CI is given them; on any
# other machine the tests that miss one are skipped, and say so.
tools:
	@if [ "$$CI" = true ] && [ "$$(id -u)" = 0 ] && command -v apt-get > /dev/null; then \
	  missing=; \
	  command -v etcd > /dev/null || missing="$$missing etcd-server"; \
	  command -v redis-cli > /dev/null || missing="$$missing redis-tools"; \
	  command -v redis-server > /dev/null || missing="$$missing redis-server"; \
	  command -v sidekiq > /dev/null || missing="$$missing ruby-sidekiq"; \
	  command -v chromium > /dev/null || missing="$$missing chromium"; \
	  command -v prometheus > /dev/null || missing="$$missing prometheus"; \
	  command -v strace > /dev/null || missing="$$missing strace"; \
	  command -v systemd-analyze > /dev/null || missing="$$missing systemd"; \
	  command -v npm > /dev/null || missing="$$missing nodejs npm"; \
	  if [ -n "$$missing" ]; then \
	    echo "Installing$$missing"; \
	    { apt-get update -qq && RUNLEVEL=1 DEBIAN_FRONTEND=noninteractive \
	      apt-get install -y -qq --no-install-recommends $$missing; } > /dev/null \
	      || echo "Cannot install$$missing: the tests that need them are skipped" >&2; \
	  fi; \
	fi
	@if [ "$$CI" = true ] && [ ! -d build/node_modules/ioredis ] && command -v npm > /dev/null; then \
	  echo "Installing ioredis"; \
	  npm install --silent --no-audit --no-fund --no-save --prefix build ioredis@5 \
	    || echo "Cannot install ioredis: its test is skipped" >&2; \
	fi
	@[ "$$CI" != true ] || $(MAKE) --no-print-directory servers

# Each has its own environment, since Redis and Valkey have programs of the same names.
servers: ## Install current Redis, Valkey and SeaweedFS for the tests, with micromamba
	@for package in redis-server valkey-server seaweedfs; do \
	  prefix='$(CURDIR)/$(CONDA)'/$${package%-server}; \
	  [ ! -d "$$prefix/bin" ] || continue; \
	  echo "Installing $$package from conda-forge"; \
	  micromamba create --quiet --yes --prefix "$$prefix" --override-channels --channel conda-forge $$package \
	    || { rm -rf "$$prefix"; echo "Cannot install $$package: the tests that need it are skipped" >&2; }; \
	done

# They are not tools of rafter's developers: neither their versions nor their size should matter there.
programs: ## Install the programs, made for Redis, that tests/programs runs
	@$(MAKE) --no-print-directory $(PROGRAMS)/.installed \
	  || echo "Cannot install the programs of tests/programs: their tests are skipped" >&2

# arq wants an older client for Redis than the others.
$(PROGRAMS)/.installed: tests/programs/requirements.txt
	@echo "Installing the programs of tests/programs"
	@'$(PYTHON)' -m venv --clear $(PROGRAMS)
	@$(PROGRAMS)/bin/python -m pip install --quiet --requirement $<
	@$(PROGRAMS)/bin/python -m pip install --quiet --target $(PROGRAMS)/arq 'arq>=0.26'
	@! command -v npm > /dev/null \
	  || npm install --silent --no-audit --no-fund --no-save --prefix $(PROGRAMS) \
	    bullmq@6 connect-redis@9 express@5 express-session@1 ioredis@5 redis@5 redlock@4 \
	  || echo "Cannot install the programs for Node.js: their tests are skipped" >&2
	@touch $@

lint: $(STAMP) ## Check format, style, types, the direction of imports, and that the core can be compiled
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/mypy
	$(BIN)/python -m compiling.compiler --translate-only
	$(BIN)/lint-imports

format: $(STAMP) ## Format the code and repair what can be repaired
	$(BIN)/ruff format .
	$(BIN)/ruff check --fix .

wheel: wheel-compiled wheel-interpreted ## Build dist/*.whl, compiled for this platform and pure; check both
	@ls dist

wheel-compiled: export RAFTER_COMPILE := 1
wheel-interpreted: export RAFTER_COMPILE := 0
wheel-compiled wheel-interpreted: wheel-%: $(STAMP)
	rm -rf $(WHEEL_CHECK)/$*
	$(BIN)/python -m pip wheel --quiet --no-deps --no-build-isolation --wheel-dir $(WHEEL_CHECK)/$*/dist .
	'$(PYTHON)' -m venv $(WHEEL_CHECK)/$*
	$(WHEEL_CHECK)/$*/bin/python -m pip install --quiet "$$(echo $(WHEEL_CHECK)/$*/dist/*.whl)[server]"
	cd $(WHEEL_CHECK)/$* && bin/rafterd config check '$(CURDIR)/deploy/rafterd.toml'
	cd $(WHEEL_CHECK)/$* && bin/rafterd --version | grep '^$*'
	cd $(WHEEL_CHECK)/$* && bin/rafter-cli version
	cd $(WHEEL_CHECK)/$* && bin/python -c 'import rafter_core, rafter_storage, rafter_transport, rafter_kv, rafterd.shard.main; \
	  from importlib.metadata import files; \
	  assert sum(str(path).endswith("py.typed") for path in files("rafter")) == 5'
	mkdir -p dist && cp $(WHEEL_CHECK)/$*/dist/*.whl dist

test-wheels: test-wheel-compiled test-wheel-interpreted ## Run the tests of whole clusters with each wheel, installed

# They run in a copy without the packages. Those of the upgrade take the old version from git.
test-wheel-%: export PYTHONDONTWRITEBYTECODE :=
test-wheel-%: wheel-% tools programs
	$(WHEEL_CHECK)/$*/bin/python -m pip install --quiet \
	  "$$(echo $(WHEEL_CHECK)/$*/dist/*.whl)[dev]"
	mkdir $(WHEEL_CHECK)/$*/copy
	cp -r tests bench deploy docs examples README.md pyproject.toml $(WHEEL_CHECK)/$*/copy
	ln -s '$(CURDIR)/build' $(WHEEL_CHECK)/$*/copy/build
	cd $(WHEEL_CHECK)/$*/copy && GIT_DIR='$(CURDIR)/.git' ../bin/python -m pytest -rs \
	  $(or $(ARGS),tests/cluster tests/programs)

bench: $(STAMP) ## Measure core, log, transport, snapshots, idle nodes and transactions, then one node and three with redis-benchmark
	$(BIN)/python -m bench.core
	$(BIN)/python -m bench.storage
	$(BIN)/python -m bench.transport
	$(BIN)/python -m bench.snapshots
	$(BIN)/python -m bench.idle
	$(BIN)/python -m bench.waiting_clients
	$(BIN)/python -m bench.transactions
	$(BIN)/python -m bench.scripts
	$(BIN)/python -m bench $(ARGS)

bench-compare: $(STAMP) ## Compare three nodes with three of etcd and of Redis under the same load
	@$(BIN)/python -m bench.compare $(ARGS)

bench-library: $(STAMP) ## Compare the library with PySyncObj, and measure a thousand idle groups
	@$(BIN)/python -m bench.library $(ARGS)

bench-job-queues: $(STAMP) programs ## Compare BullMQ and Celery on rafter and on Redis
	@$(BIN)/python -m bench.job_queues $(ARGS)

bench-failover: $(STAMP) programs ## Measure how soon Sentinel clients write again after their node fails
	@$(BIN)/python -m bench.failover $(ARGS)

litmus: $(STAMP) ## Race the sleeps and wake-ups of the rings a million times, two processes
	$(BIN)/python -m tests.transport.litmus $(ARGS)

fuzz: $(STAMP) ## Feed 200,000 inputs to each decoder of what comes from other processes or from disk
	$(BIN)/python -m tests.fuzz $(ARGS)

fuzz-lua: $(STAMP) ## Run generated scripts under a memory cap, in the runtime and in the level 1 engine
	$(BIN)/python -m tests.fuzz.lua runtime $(ARGS)
	$(BIN)/python -m tests.fuzz.lua level1 $(ARGS)

mutate: $(STAMP) ## Count the changes of the core's main modules that its tests notice
	$(BIN)/python -m tests.mutation $(ARGS)

SEEDS ?= 1000
FROM ?= 1
sim: $(STAMP) ## Simulate SEEDS=1000 clusters and their faults, from seed FROM=1 on
	$(BIN)/python -m tests.sim --seeds $(SEEDS) --from $(FROM) $(ARGS)

sim-transactions: $(STAMP) ## Simulate transactions over several groups, with faults, for SEEDS=1000 from FROM=1 on
	$(BIN)/python -m tests.daemon.transaction_simulation --seeds $(SEEDS) --from $(FROM) $(ARGS)

# The bugs are put into the sources.
mutants: export RAFTER_COMPILED := 0
mutants: $(STAMP) ## Put known bugs into the product, one at a time; the tests must find each
	$(BIN)/python -m tests.mutants $(ARGS)

STATES ?= 5000
crash: $(STAMP) ## Recover storage from STATES=5000 states that crashes may leave of a disk
	$(BIN)/python -m tests.crash.enumeration --states $(STATES) $(ARGS)

KILLS ?= 200
crash-real: $(STAMP) tools ## Kill a real server at KILLS=200 syncs, writes and renames; lose nothing
	$(BIN)/python -m tests.crash.real --kills $(KILLS) $(ARGS)

COMMANDS ?= 200000
diff-redis: export PYTHONDONTWRITEBYTECODE :=
diff-redis: $(STAMP) tools ## Ask rafterd and redis-server COMMANDS=200000 random commands; compare replies and events
	$(BIN)/python -m tests.differential --commands $(COMMANDS) $(ARGS)

commands: $(STAMP) ## Write docs/reference/commands.md from the table of commands
	$(BIN)/python -m tests.kv.commands_page

MINUTES ?= 10
SEED ?= 1
nemesis: export PYTHONDONTWRITEBYTECODE :=
nemesis: $(STAMP) tools ## Judge real clusters under faults for MINUTES=10, seed SEED=1; pages in build/nemesis
	$(BIN)/python -m tests.nemesis --minutes $(MINUTES) --seed $(SEED) $(ARGS)

coverage: coverage-core coverage-storage ## Fail if tests leave more than 2 % of the branches of core or storage aside

coverage-core: TESTS := $(wildcard tests/core tests/paper tests/replay)
coverage-storage: TESTS := $(wildcard tests/storage tests/crash)
coverage-core coverage-storage: coverage-%: $(STAMP)
	@mkdir -p $(COVERAGE)
	$(BIN)/python -m coverage run --branch --source rafter_$* --data-file $(COVERAGE)/$* \
	  -m pytest $(TESTS) $(ARGS)
	@$(BIN)/python -m coverage report --data-file $(COVERAGE)/$* --show-missing --skip-covered
	@$(BIN)/python -m coverage json --quiet --data-file $(COVERAGE)/$* -o $(COVERAGE)/$*.json
	@$(BIN)/python -c 'import json, sys; totals = json.load(open("$(COVERAGE)/$*.json"))["totals"]; \
	  percent = 100 * totals["covered_branches"] / totals["num_branches"]; \
	  print(f"branches of rafter_$* covered: {percent:.1f} %"); sys.exit(percent < 98)'

clean: ## Remove caches and built files (not .venv, not data)
	rm -rf dist build .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache *.egg-info
	find . -path ./$(VENV) -prune -o -name __pycache__ -type d -exec rm -rf {} +
