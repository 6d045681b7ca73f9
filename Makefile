# Bare `make` lists the verbs.
SHELL := bash
TIER ?=
RUN ?=
SEED ?= 1
SEEDS ?=
OPS ?= 2000
N ?= 3
NAME ?=
ARGS ?=
SECONDS ?= 60
STATES ?= 500
CRATE ?=
PROGRAM ?=
# PACKAGE/TEST
FUZZ := storage/fuzz::snap_files storage/wal::fuzz::logs bbolt/fuzz::bbolt_files \
	transport/listen::requests::tests::frames_that_nobody_wrote
COMPAT := scripts/etcd-e2e-compat.sh
CARGO_TEST := scripts/cargo-test.sh
DEBUG_BINARY := $${CARGO_TARGET_DIR:-$(CURDIR)/target}/debug/rusd
# The integration tests mostly wait for servers, so more of them run at once than there are CPUs.
RUST_TEST_THREADS ?= $(shell echo $$((2 * $$(nproc))))
export RUST_TEST_THREADS

.DEFAULT_GOAL := help
.PHONY: help build release packages installs operations chart kubelet readme-test minimum-rust \
	check test test-ignored unit it sim e2e diff deploy-test \
	kill mixed chaos swap-test random-ops versus power-cut torn-writes e2e-run e2e-short clients patroni kubernetes kubernetes-storage \
	incidents inspection-test bench fuzz cluster run fmt lint advisories fix release-check upstream verify clean ci field door judge judges

help: ## List the targets
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "  %-12s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

build: ## Build for debugging
	cargo build --locked

release: ## Build target/optimised/rusd, the program as it is deployed; takes its time
	scripts/release.sh

packages: ## Build a tar archive, a Debian package, a container image and the Helm chart in target/packages: ARGS="--program PATH"
	packages/build.py $(ARGS)

installs: ## Install each package on an empty machine, use it, and go back to etcd: NAME=test, as root
	packages/test/packages.py $(NAME)

operations: ## Run the commands of docs/operations/ as they stand: NAME=scenario, as root
	packages/test/operations.py $(if $(NAME),"$(NAME)")

chart: ## Lint and render the Helm chart: RUN=part of a name
	packages/test/chart.sh $(if $(RUN),-k "$(RUN)")

kubelet: ## The Helm chart and the kubeadm page on a real kubelet in QEMU: NAME="scenario …" PROGRAM=rusd, as root
	$(if $(PROGRAM),,cargo build --locked --profile quick)
	PYTHONPATH=packages:packages/test python3 -m kubelet $(NAME) \
		--program "$(or $(PROGRAM),$${CARGO_TARGET_DIR:-target}/quick/rusd)"

readme-test: ## The README's commands and cargo install on a Debian that has only git: NAME=run, test or install, as root
	packages/test/bare.py $(NAME)

minimum-rust: ## Type-check everything with the oldest Rust that Cargo.toml allows
	scripts/minimum-rust.sh

check: ## Type-check everything, tests included
	cargo check --locked --workspace --all-targets

test: ## All Rust tests, then tiers 1 and 2 of etcd's suite against the ledger
	$(CARGO_TEST) --no-fail-fast
	if ((EUID == 0)); then $(CARGO_TEST) --test it -- --ignored; fi
	cd e2e && go test -count=1 ./...
	$(COMPAT) --binary "$(DEBUG_BINARY)" --tier 1 --tier 2 $(ARGS)

test-ignored: ## The Rust tests that need etcd or root, which cargo reports as ignored; as root
	cd e2e && go build -o bin/etcd go.etcd.io/etcd/server/v3 && go mod download go.etcd.io/etcd/tests/v3
	cargo test --locked --lib --test it --no-run
	RUSD_ETCD_BIN="$(CURDIR)/e2e/bin/etcd" \
		RUSD_ETCD_FIXTURES="$$(cd e2e && go list -m -f '{{.Dir}}' go.etcd.io/etcd/tests/v3)/fixtures" \
		unshare --net sh -c 'ip link set lo up && $(CARGO_TEST) --no-fail-fast --lib --test it -- --ignored'

unit: ## Unit tests: CRATE=mvcc for one of crates/, RUN=part of a name
	$(CARGO_TEST) --lib $(if $(CRATE),--package rusd-$(CRATE)) $(RUN)

it: ## Integration tests, which start servers: RUN=part of a name
	$(CARGO_TEST) --test it --test tidy $(RUN)

sim: ## The simulation: SEED= alone tells one seed, SEEDS= plays so many from SEED on, BUG=
	$(if $(SEEDS),SEEDS=$(SEEDS)) $(if $(BUG),BUG=$(BUG)) SEED=$(SEED) $(CARGO_TEST) --profile quick --package rusd-sim -- no_seed --nocapture

e2e: ## etcd's suite: TIER=1..6 (several: "1 2"), RUN=regex, SUITE=3.6 or 3.7, ARGS=more options
	$(COMPAT) $(if $(SUITE),--suite $(SUITE)) $(foreach t,$(TIER),--tier $(t)) $(if $(RUN),--run '$(RUN)') $(ARGS)

diff: ## One random history sent to rusd and etcd: SEED= OPS= ARGS=
	scripts/judge.sh diff --seed $(SEED) --ops $(OPS) $(ARGS)

deploy-test: ## Servers as people start them, on etcd and on rusd: what differs. NAME=case, as root
	scripts/field.sh $(NAME)

kill: ## Kill rounds under concurrent writers: ARGS=
	scripts/judge.sh kill $(ARGS)

mixed: ## One cluster of rusd and real etcd: ARGS=
	scripts/judge.sh mixed $(ARGS)

chaos: ## Kills, pauses, broken links, replaced members; linearizability checked: ARGS="--minutes 10 --members 5"
	scripts/judge.sh chaos $(ARGS)

swap-test: ## etcd and rusd in turns on one directory, by SIGKILL: ARGS=
	scripts/judge.sh door $(ARGS)

random-ops: ## Random restarts, swaps, membership changes, full disks, copies and restores: SEED= SEEDS= ARGS="--jobs 8"
	scripts/judge.sh random-ops --seed $(SEED) $(if $(SEEDS),--seeds $(SEEDS)) $(ARGS)

versus: ## The same faults on etcd and on rusd, as each kind of client sees them: SEED= SEEDS= ARGS="--faults full-disk,pause" or --pairs
	scripts/judge.sh versus --seed $(SEED) $(if $(SEEDS),--seeds $(SEEDS)) $(ARGS)

power-cut: ## Power cuts on ext4 and XFS, then torn-writes, lose no acknowledged write: SEED= STATES= ARGS="--cuts 300", as root
	scripts/judge.sh power-cut --seed $(SEED) $(ARGS)
	$(MAKE) --no-print-directory torn-writes ARGS=

torn-writes: ## rusd and etcd start on disks that kept only some unsynced sectors: SEED= STATES=500 ARGS=--help, as root
	$(if $(RUSD_BIN),,cargo build --locked --profile quick)
	$(if $(ETCD_BIN),,cd e2e && go build -o bin/etcd go.etcd.io/etcd/server/v3)
	PYTHONPATH=e2e python3 -m unittest --quiet torn.test_model
	PYTHONPATH=e2e python3 -m torn --rusd "$(or $(RUSD_BIN),$${CARGO_TARGET_DIR:-target}/quick/rusd)" \
		--etcd "$(or $(ETCD_BIN),e2e/bin/etcd)" --seed $(SEED) --states $(STATES) $(ARGS)

incidents: ## Twelve incidents under the Kubernetes workload; one command must name each cause: ARGS="--show --only hot"
	scripts/judge.sh incidents $(ARGS)

inspection-test: ## rusd top in tmux, rusd du, CPU profiles under load, and the Grafana dashboard
	for test in top du pprof dashboard; do scripts/judge.sh $$test || exit 1; done

e2e-run: ## One end-to-end test: NAME=watch ARGS=; without a name, lists them
	scripts/judge.sh $(NAME) $(ARGS)

e2e-short: ## The end-to-end tests that take under half a minute each: ARGS=
	scripts/judge.sh short $(ARGS)

clients: ## Client libraries of Python, Node and Java on etcd and on rusd: NAME=python, gateway, v2, node or java, as root
	e2e/clients/run.sh $(NAME)

patroni: ## PostgreSQL under Patroni on rusd, with kills and faulty disks: ARGS="--api etcd", as root
	scripts/patroni.sh $(ARGS)

kubernetes: ## API servers of Kubernetes on rusd, with kills and runaway clients: ARGS="--only 1.37" or "--only runaway"; builds them first, which takes long
	scripts/judge.sh kubernetes $(ARGS)

kubernetes-storage: ## Kubernetes' own storage tests on rusd: ARGS="--only Watch"; builds them first
	scripts/judge.sh kubernetes-storage $(ARGS)

bench: ## etcd's benchmark against rusd and etcd in turn: ARGS="--quick", "--against 3.7" or "--beside PROGRAM"
	scripts/bench.sh $(ARGS)

fuzz: ## Random input to the readers of WAL, .snap and bbolt files and of requests: SECONDS=60 each
	for test in $(FUZZ); do \
		RUSD_FUZZ_SECONDS=$(SECONDS) $(CARGO_TEST) --lib --package rusd-$${test%/*} -- --exact --nocapture $${test#*/} || exit 1; \
	done

cluster: ## A local cluster of N=3 members, until Ctrl-C
	cargo build --locked
	scripts/cluster.sh $(N) $(ARGS)

run: ## One member on 2379/2380, data in default.etcd: ARGS=
	@echo "This build is unoptimised: do not benchmark it. Use cargo build --release or make release."
	cargo run --locked -- $(ARGS)

fmt: ## Format
	cargo fmt --all
	gofmt -w e2e

lint: ## rustfmt, clippy, licences, the public API, gofmt, go vet, ruff and mypy; shellcheck if it is installed
	cargo fmt --all --check
	cargo clippy --locked --workspace --all-targets -- -D warnings
	scripts/cargo-tool.sh deny --locked check licenses sources
	scripts/public-api/test_check.py
	scripts/public-api/check.py
	@unformatted=$$(gofmt -l e2e); test -z "$$unformatted" || { echo "not formatted: $$unformatted"; exit 1; }
	cd e2e && go vet ./...
	scripts/lint-python.sh
	if command -v shellcheck >/dev/null; then shellcheck -x scripts/*.sh scripts/public-api/rustdoc .ci/run packages/test/*.sh packages/test/kubelet/init.sh packages/debian/p*; fi

advisories: ## Look up the crates in the RustSec database; needs the network
	scripts/cargo-tool.sh deny --locked check advisories

fix: ## Apply clippy's suggestions and format
	cargo clippy --locked --workspace --all-targets --fix --allow-dirty --allow-staged
	cargo fmt --all

release-check: ## Everything that a release needs, on the packaged build; resumable, as root: ARGS=--list, "--only REGEX", --publish
	cd e2e && go build -o bin/release ./release
	e2e/bin/release $(ARGS)

upstream: ## etcd's newest releases, pre-releases included: what they add, and rusd against each: ARGS="--only 3.7"
	$(if $(RUSD_BIN),,cargo build --locked --profile quick)
	cd e2e && go build -o bin/upstream ./upstream
	e2e/bin/upstream --rusd "$(or $(RUSD_BIN),$${CARGO_TARGET_DIR:-target}/quick/rusd)" $(ARGS)

verify: lint test ## What to run before a push: lint and test

clean: ## Remove what was built
	cargo clean
	rm -rf e2e/bin e2e/out

ci: ## What CI runs
	.ci/run

# Former names.
door: swap-test
field: deploy-test
judge: e2e-run
judges: e2e-short
