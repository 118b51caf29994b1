# The development commands. Each installs its missing dependencies, so it works in a fresh clone.

export CARGO_TARGET_DIR ?= $(HOME)/.cache/kalamdb/target
export PATH := $(HOME)/.cache/kalamdb/node/node_modules/.bin:$(or $(CARGO_HOME),$(HOME)/.cargo)/bin:$(PATH)

# One test more than there are cores, because many tests mostly wait for a timer or a child process.
export NEXTEST_TEST_THREADS ?= $(shell expr $$(getconf _NPROCESSORS_ONLN) + 1)

WASM := wasm32-unknown-unknown
SETUP := setup-rust setup-tests setup-postgres setup-clients setup-js setup-ui setup-docs
OPTIONAL_SETUP := setup-buildah setup-image setup-audit

# With `--workspace --examples`, Cargo enables the same dependency features as for `make test`, so both commands share
# the compiled crates.
BUILD := cargo build --locked --workspace --examples --bin kalamdb-server --bin kalam

.PHONY: setup $(SETUP) $(OPTIONAL_SETUP) audit test-build-context test-image ui build pack run cluster shell assistant chat notes editor sensors test test-slow test-long test-one build-tests test-rust test-wasm python-module test-python test-js check check-rust lint-rust check-js docs measure release dist

setup: $(SETUP)

$(SETUP) $(OPTIONAL_SETUP): setup-%:
	@scripts/setup.sh $*

# A failed build must not leave a target that looks up to date.
.DELETE_ON_ERROR:

# The npm package takes minutes to build, so it is rebuilt only when its sources change. LINK stands for all its files.
LINK := link-ts/dist/wasm/kalam_link_wasm_bg.wasm
LINK_SOURCES := Cargo.toml Cargo.lock rust-toolchain.toml package-lock.json LICENSE link-core/Cargo.toml link-wasm/Cargo.toml \
	scripts/setup.sh link-ts/build.mjs link-ts/package.json link-ts/tsconfig.json $(shell find link-ts/build link-ts/src link-wasm/src link-wasm/link-npm link-core/src)

$(LINK): $(LINK_SOURCES) | setup-ui
	@node link-ts/cached-build.mjs $^

# The server embeds the Admin UI. The UI is rebuilt only when its sources change, because that recompiles the server.
UI_SOURCES := $(LINK) ui/index.html ui/vite.config.ts $(shell find ui/src)

ui: ui/dist/index.html.gz cli/dist/kalam-link.tgz

ui/dist/index.html.gz: $(UI_SOURCES) | setup-ui
	@echo "Building the Admin UI."
	@npm run --silent --workspace ui build

# The shell embeds the npm package, which `kalam init` copies into a new project. The package includes the manual.
MANUAL := link-ts/README.md cli/templates/assistant/README.md $(filter-out docs/internals/%,$(wildcard docs/*.md docs/*/*.md))

cli/dist/kalam-link.tgz: $(LINK) link-ts/agent/migration.sql link-ts/ai/migration.sql link-ts/ai/branches.sql $(MANUAL) | setup-ui
	@mkdir -p $(@D)
	@node link-ts/build/copy-manual.mjs
	@packed=$$(npm pack --silent --ignore-scripts --workspace link-ts --pack-destination $(@D)) && mv "$(@D)/$$packed" $@

# `--lib` adds the native module of the Python package, which `kalam dev` installs.
build: setup-rust ui
	@echo "Building the server and the shell. The first build takes about 20 minutes on two cores."
	@$(BUILD) --lib

# Packs a development build for npm, as dist/npm/kalamdb.tgz. It runs only on this machine, whose RocksDB library it loads.
pack: build
	@rm -rf dist/npm && mkdir -p dist/npm/programs
	@for program in kalam kalamdb-server libkalam_python.$(if $(filter Darwin,$(shell uname -s)),dylib,so); do \
		strip -x -o dist/npm/programs/$$program "$(CARGO_TARGET_DIR)/debug/$$program" || exit; \
	done
	@packed=$$(packaging/npm/pack.mjs local dist/npm dist/npm/programs) && rm -r dist/npm/programs && \
		echo "Create a project with 'npx file:$$packed init assistant' in an empty directory."

# Runs a development build.
run: export KALAMDB_DATA_DIR ?= $(CURDIR)/data
run: build
	@echo "KalamDB stores its data in $(KALAMDB_DATA_DIR). The initial password of root is in $(KALAMDB_DATA_DIR)/root-credential."
	@echo "It will listen on http://$${KALAMDB_SERVER_HOST:-127.0.0.1}:$${KALAMDB_SERVER_PORT:-8080}, with the Admin UI at /ui. Run 'make shell' for a SQL shell. Press Ctrl-C to stop."
	@exec "$(CARGO_TARGET_DIR)/debug/kalamdb-server"

# Runs three nodes of a development build on the ports 8081 to 8083.
cluster: build
	@exec scripts/cluster.sh "$(CARGO_TARGET_DIR)/debug/kalamdb-server" "$(or $(KALAMDB_DATA_DIR),$(CURDIR)/data)/cluster"

# Opens a SQL shell on the local server. ARGS passes options: `make shell ARGS="--url https://…"`.
shell: setup-rust
	@$(BUILD) --quiet
	@exec "$(CARGO_TARGET_DIR)/debug/kalam" $(ARGS)

# Runs a template of cli/templates in place, with its own server.
assistant chat notes editor sensors: setup-js build
	@cd cli/templates/$@ && exec "$(CARGO_TARGET_DIR)/debug/kalam" dev $(ARGS)

# The tests that test-rust and test-js run: fast, slow or all.
TIER := fast

# Only a development build reads this variable.
test-one test-rust test-python test-js: export INSECURE_TEST_PASSWORD_HASHES := 1

# The WebAssembly tests use one core, and the other clients' tests often wait. A background job ignores Ctrl-C by default.
test: setup-js test-rust python-module
	env --default-signal=INT $(MAKE) test-wasm & $(MAKE) test-python test-js; status=$$?; wait $$! && exit $$status

test-slow:
	$(MAKE) TIER=slow test-rust test-js

# The release from which the long tests upgrade a cluster. Its build shares the compiled dependencies.
OLDER_COMMIT := 78e7b12c
OLDER_SERVER := $(HOME)/.cache/kalamdb/kalamdb-server-$(OLDER_COMMIT)
KALAMDB_OLDER_SERVER_BINARY ?= $(OLDER_SERVER)
test-long test-one: export KALAMDB_OLDER_SERVER_BINARY := $(KALAMDB_OLDER_SERVER_BINARY)

$(OLDER_SERVER):
	source=$$(mktemp -d) && trap 'rm -rf "$$source"' EXIT && \
	git archive --output "$$source/source.tar" $(OLDER_COMMIT) && cd "$$source" && tar -xf source.tar && \
	scripts/setup.sh rust && $(BUILD)
	install -D $(CARGO_TARGET_DIR)/debug/kalamdb-server $@

# Runs the long form of each test, and the tests that both tiers skip.
test-long: $(KALAMDB_OLDER_SERVER_BINARY)
	KALAMDB_LONG_TESTS=1 $(MAKE) TIER=all test test-image

# Runs the Rust tests whose names contain NAME. `--package` would recompile the dependencies with other features.
test-one: IN ?= --test it
test-one: setup-rust setup-tests setup-postgres ui
	cargo nextest run --workspace --locked --run-ignored all $(IN) $(or $(NAME),$(error usage: make test-one NAME=part_of_a_name))

# Runs the set-up of the Dockerfile's first stage on the files that .dockerignore lets through.
test-build-context: setup-buildah
	packaging/test-build-context.sh

# Runs the Compose files with an image of a development build.
test-image: setup-image build
	$(BUILD) --quiet --bin kalam-bench
	$(if $(filter 0,$(shell id -u)),,sudo env "HOME=$$HOME" "PATH=$$PATH") packaging/test-image.sh $(CARGO_TARGET_DIR)/debug

# A slow Rust test is marked as ignored. The partition test needs root, the upgrade test needs an older server, and the
# full-disk tests need a mount namespace.
UNAVAILABLE = --skip isolated_nodes:: --skip rolling_upgrade:: $(if $(shell unshare -Urm echo yes 2>/dev/null),,--skip disk_space::)
RUST_TESTS_slow = --run-ignored only --profile slow -- $(UNAVAILABLE)
RUST_TESTS_all := --run-ignored all --profile long

# The same build that nextest starts with. CI runs it first, to time the compilation separately.
build-tests: setup-rust ui
	cargo test --workspace --locked --no-run

test-rust: setup-rust setup-tests setup-postgres ui
	cargo nextest run --workspace --locked --no-fail-fast $(RUST_TESTS_$(TIER))

# The client core must compile to WebAssembly without depending on a runtime, and must pass its tests there.
# The runner's default of 20 seconds is too short for a busy machine.
test-wasm: export WASM_BINDGEN_TEST_TIMEOUT := 900
test-wasm: setup-rust setup-js
	cargo check --locked --package kalam-link-core --target $(WASM)
	@tree=$$(cargo tree --locked --package kalam-link-core --target $(WASM) --edges normal --prefix none) && \
	if printf '%s\n' "$$tree" | grep -E '^(tokio|getrandom|rand|web-sys) '; then \
		echo "kalam-link-core depends on the crates above" >&2; exit 1; \
	fi
	@echo "wasm: kalam-link-core compiles for $(WASM) and has no runtime"
	CARGO_TARGET_WASM32_UNKNOWN_UNKNOWN_RUNNER=wasm-bindgen-test-runner cargo test --locked \
		--package kalam-link-core --package kalam-link-wasm --lib --tests --target $(WASM)

# The virtual environment of `make setup-clients`.
PYTHON := $(HOME)/.cache/kalamdb/python/bin/python

# Builds the Python package in place, so that it shares the compiled crates. The long tests build its wheel.
python-module: setup-rust setup-clients ui
	$(BUILD) --quiet --lib
	install $(CARGO_TARGET_DIR)/debug/libkalam_python.so link-core/python/kalam_link/_native.abi3.so

test-python: python-module
	cd link-core/python && $(PYTHON) -B -m pytest --quiet -p no:cacheprovider

# Tests the npm package and the Admin UI in Node and Chromium, and PostgreSQL clients, against a development build of
# the server.
test-js: export TEST_TIER := $(TIER)
test-js: setup-js python-module
	npm run --silent --workspace kalam-link test
	npm run --silent --workspace ui test
	npm run --silent --workspace kalam-postgres-clients test

check: check-rust check-js check-python

# bench/scripts/pyproject.toml lists the checked scripts. The directory's name has the versions, so a change installs them again.
RUFF := 0.17.9
MYPY := 2.5.0
PYTHON_LINT := $(HOME)/.cache/kalamdb/ruff-$(RUFF)-mypy-$(MYPY)

$(PYTHON_LINT)/bin/mypy:
	python3 -m venv --clear $(PYTHON_LINT)
	$(PYTHON_LINT)/bin/pip install --quiet --disable-pip-version-check ruff==$(RUFF) mypy==$(MYPY)

.PHONY: check-python
check-python: OTHERS := --config link-core/python/pyproject.toml link-core/python cli/templates/assistant scripts/convert-model.py scripts/compare-sources.py
check-python: $(PYTHON_LINT)/bin/mypy setup-clients
	$(PYTHON_LINT)/bin/ruff format --no-cache --check bench/scripts
	$(PYTHON_LINT)/bin/ruff format --no-cache --check $(OTHERS)
	$(PYTHON_LINT)/bin/ruff check --no-cache bench/scripts
	$(PYTHON_LINT)/bin/ruff check --no-cache $(OTHERS)
	cd bench/scripts && $(PYTHON_LINT)/bin/mypy --cache-dir $(PYTHON_LINT)/cache
	$(PYTHON_LINT)/bin/mypy --cache-dir $(PYTHON_LINT)/cache --strict scripts/compare-sources.py
	cd link-core/python && $(PYTHON_LINT)/bin/mypy --cache-dir $(PYTHON_LINT)/cache --python-executable $(PYTHON)

check-rust: lint-rust
	cargo test --quiet --locked --package kalam-tidy

lint-rust: setup-rust
	cargo fmt --all --check
	cargo clippy --workspace --all-targets --locked -- -D warnings
	cargo clippy --package kalam-rust-browser --target $(WASM) --locked -- -D warnings
	cargo clippy --package kalam-link-npm --features offline --target $(WASM) --locked -- -D warnings

check-js: setup-rust setup-js $(LINK)
	npm run --silent lint
	npm run --silent --workspace kalam-link check
	npm run --silent --workspace ui check
	npm run --silent --workspace kalam-example-mcp check
	npx --no -- tsc --project packaging/npm
	npm run --silent --workspace kalam-postgres-clients check

# Checks the dependencies for security advisories, and the crates for their licenses. The result changes without a commit,
# so only the scheduled workflow runs it.
audit: setup-audit
	cargo deny --locked check advisories licenses sources; status=$$?; npm audit && exit $$status

docs: setup-docs
	scripts/build-docs.py
	@echo "built the documentation site: open dist/docs/index.html"

# The binaries for benchmarks. RocksDB is linked statically as in a release, because a shared library needs up to a fifth
# more instructions.
measure: setup-rust ui
	ROCKSDB_STATIC=1 cargo build --locked --profile measure --package kalam-server --package kalam-cli --package kalam-bench --package kalam-python
	@echo "built kalamdb-server, kalam, kalam-bench and the Python module in $(CARGO_TARGET_DIR)/measure"

# Release binaries must run on other machines, so they link RocksDB statically. Setting RUSTFLAGS, even to an empty
# value, removes the rpath to the prebuilt library.
release: setup-rust ui
	CXXFLAGS="$$CXXFLAGS $(if $(filter x86_64,$(shell uname -m)),-msse4.2)" \
	ROCKSDB_COMPILE=1 RUSTFLAGS="$$RUSTFLAGS" cargo build --release --locked --package kalam-server --package kalam-cli --package kalam-bench --package kalam-python
	@echo "built kalamdb-server, kalam and kalam-bench in $(CARGO_TARGET_DIR)/release"

# The binaries for distribution: built with link-time optimisation, and stripped.
dist: setup-rust ui
	packaging/build.sh dist/programs
	@echo "built kalamdb-server, kalam and (on Linux) kalam-bench in dist/programs"
