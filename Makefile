# `make check` formats nothing and changes nothing, it only says yes or no.

CARGO ?= cargo
# Rounds of the kill test and of the power test; a few are part of the suite.
N ?= 1000
# Gives a test a network of its own. `make console ISOLATE=` is for systems without user namespaces.
ISOLATE ?= .ci/isolate
# Builds the programs as `cargo test --workspace` does, so not once more.
TEST_PROGRAMS = $(CARGO) build --profile test --workspace --bins --examples

# It would override the one in .cargo/config.toml.
unexport MAKEFLAGS

.PHONY: help

help:
	@awk -F ':.*## ' '/^##@ / { printf "%s%s\n", gap, substr($$0, 5); gap = "\n" } \
		/^[a-z-]+:.*## / { printf "  %-16s%s\n", $$1, $$2 }' $(MAKEFILE_LIST)

##@ Before a commit

.PHONY: quick check fmt-check clippy test test-portable check-macos doc book reference fmt lint deny

quick: PACKAGE = $(if $(filter kvorum-% base2histogram,$(C)),$(C),kvorum-$(C))
quick: ## Formats one crate, and runs clippy and its tests (C=mvcc).
	$(if $(C),,$(error name a crate, as in: make quick C=mvcc))
	$(CARGO) fmt -p $(PACKAGE)
	$(CARGO) clippy -p $(PACKAGE) --all-targets --locked -- -D warnings
	$(if $(filter kvorum-tests kvorum-testkit,$(PACKAGE)),$(TEST_PROGRAMS))
	$(CARGO) test -p $(PACKAGE)

check: fmt-check clippy test doc ## Formatting, lints, tests, documentation.

fmt-check:
	$(CARGO) fmt --all --check

clippy:
	$(CARGO) clippy --workspace --all-targets --locked -- -D warnings

test: ## All tests, as the README says.
	$(CARGO) test --workspace

test-portable: ## Runs clippy and all tests on the code for systems other than Linux.
	$(CARGO) clippy --workspace --all-targets --features portable --locked -- -D warnings
	$(CARGO) test --workspace --features portable --locked --no-fail-fast

check-macos: ## Runs clippy for a Mac, on any machine (needs `rustup target add aarch64-apple-darwin`).
	.ci/check-macos

doc:
	RUSTDOCFLAGS="-D warnings" $(CARGO) doc --workspace --no-deps --locked

book: ## Builds docs/ into target/book, and checks its links (needs micromamba).
	mkdir -p target/mermaid && touch target/mermaid/book.toml
	mdbook=$$(.ci/fetch-tool mdbook) && mermaid=$$(.ci/fetch-tool mdbook-mermaid) && $$mermaid install target/mermaid 2> /dev/null && \
		PATH="$$PATH:$$(dirname $$mermaid)" $(if $(REPOSITORY_URL),MDBOOK_OUTPUT__HTML__GIT_REPOSITORY_URL='$(REPOSITORY_URL:%/=%)') $$mdbook build
	.ci/book-links check docs target/book

reference: ## Generates the pages on flags, commands, metrics and log lines from the code.
	$(TEST_PROGRAMS)
	UPDATE_GENERATED=1 $(CARGO) test --workspace --lib --test scenarios --test tidy -- operators::reference the_tree_is_tidy has_the_pinned_action

fmt: ## Formats the tree.
	$(CARGO) fmt --all

lint: ## Runs the linters and type checkers for shell, Python, JavaScript, Go and workflows (needs Go and micromamba).
	.ci/lint

deny: ## Advisories, licences and sources of all dependencies (needs cargo-deny).
	$(CARGO) deny check

##@ Comparisons with etcd

.PHONY: compat hash-lists auth-matrix etcd-versions migrations take-overs kubernetes helm helm-lint kubeadm envtest envtest-times clean-peers

compat: ## Runs etcdctl, kvorumctl and foreign clients against kvorum and a real etcd (ETCD=3.5.1 for an older one).
	tests/etcd/compat/run

hash-lists: ## Plays N seeded lists of commands to kvorum and a real etcd and compares their HashKV (N=1000).
	$(TEST_PROGRAMS)
	tests/etcd/compat/fetch-etcd
	tests/etcd/compat/hash-lists $(N)

auth-matrix: N = 6000
auth-matrix: ## Sends N random requests as random users to kvorum and a real etcd, and compares the answers (N=6000).
	$(TEST_PROGRAMS)
	tests/etcd/compat/fetch-etcd
	tests/etcd/compat/auth-matrix $(N)

etcd-versions: ## Imports clusters with a history from etcd 3.4, 3.5 and 3.7, and restores kvorum's backups with each.
	$(TEST_PROGRAMS)
	for version in 3.4 3.5.1 3.7.4; do \
		ETCD=$$version tests/etcd/compat/import-histories && ETCD=$$version tests/etcd/compat/restores || exit; \
	done

migrations: N = 200
migrations: ## Moves N seeded histories from etcd to kvorum and back, and compares all there is (N=200).
	$(TEST_PROGRAMS)
	tests/etcd/compat/fetch-etcd
	tests/etcd/compat/migrations $(N)

take-overs: N = 10
take-overs: ## Moves a running etcd to kvorum and back N times, while clients write to both (N=10).
	$(TEST_PROGRAMS)
	tests/etcd/compat/fetch-etcd
	tests/etcd/compat/take-overs $(N)

kubernetes: ## Runs the API server's storage tests on kvorum, and moves a real control plane to it and back (needs Go and micromamba).
	$(TEST_PROGRAMS)
	tests/deployment/kubernetes/run
	tests/deployment/kubernetes/moves
	tests/deployment/kubernetes/quota
	tests/deployment/kubernetes/recovery
	tests/deployment/kubernetes/witness
	tests/deployment/kubernetes/service-accounts

helm: helm-lint ## Puts the Helm chart through its life on real kubelets, as root.
	$(TEST_PROGRAMS)
	tests/deployment/kubernetes/helm $(ARGS)

helm-lint: ## Lints and renders the Helm chart with Helm 3 and 4 (needs micromamba).
	tests/deployment/chart/run

kubeadm: ## Types the steps for kubeadm in docs/operate/kubernetes.md, with a real kubelet, as root (needs micromamba).
	$(TEST_PROGRAMS)
	tests/deployment/kubernetes/kubeadm $(ARGS)

envtest: ## Runs a controller under controller-runtime's envtest, with kvorum as its etcd (needs Go and micromamba).
	$(TEST_PROGRAMS)
	tests/deployment/envtest/run

envtest-times: N = 11
envtest-times: ## Measures N starts of envtest on kvorum and on etcd (N=11).
	$(CARGO) build --release
	KVORUM_DIR=target/release tests/deployment/envtest/run $(N)

clean-peers: ## Removes the programs that tests and benchmarks have fetched.
	rm -rf .peers

##@ What operators do

.PHONY: transcripts operations upgrade console s3 stores witness spire

transcripts: ## Types the commands of the README and of the tour, and compares their output with the pages.
	$(TEST_PROGRAMS)
	$(ISOLATE) tests/operator/transcripts/run

operations: ## Types the commands of docs/operate/operations.md, without and with users and TLS, with a real etcd for the migrations.
	$(TEST_PROGRAMS)
	etcd=$$(tests/etcd/compat/fetch-etcd) && PATH="$$etcd:$$PATH" $(ISOLATE) tests/operator/operations/run
	etcd=$$(tests/etcd/compat/fetch-etcd) && PATH="$$etcd:$$PATH" SCHEME=https $(ISOLATE) tests/operator/operations/run

s3: ## Backs up to SeaweedFS, through a proxy with faults, and to Azurite, and restores (fetches both if they are missing).
	$(TEST_PROGRAMS)
	weed=$$(tests/operator/backups/fetch-seaweedfs) && azurite=$$(tests/operator/backups/fetch-azurite) && \
		PATH="$$PATH:$$weed:$$azurite" $(ISOLATE) tests/operator/backups/run

stores: ## Runs `kvorum location check`, a failover and a restore on SeaweedFS, Azurite, MinIO and Ceph (needs micromamba and apt-get).
	$(TEST_PROGRAMS)
	weed=$$(tests/operator/backups/fetch-seaweedfs) && azurite=$$(tests/operator/backups/fetch-azurite) && \
		minio=$$(tests/operator/backups/fetch-minio) && ceph=$$(tests/operator/backups/fetch-ceph) && \
		PATH="$$minio:$$ceph:$$PATH:$$weed:$$azurite" $(ISOLATE) tests/operator/backups/stores $(ARGS)

witness: N = 7
witness: ## Kills, cuts and wipes members with a witness in SeaweedFS N times, up to 100 a cluster, under Go's client (N=7).
	$(TEST_PROGRAMS)
	GOWORK=off go mod download -C tests/etcd/compat/go-client
	weed=$$(tests/operator/backups/fetch-seaweedfs) && azurite=$$(tests/operator/backups/fetch-azurite) && \
		for left in $$(seq $(N) -100 1); do \
			PATH="$$PATH:$$weed:$$azurite" $(ISOLATE) tests/operator/witness/run --rounds $$((left < 100 ? left : 100)) || exit; \
		done

spire: ## Runs members and clients on SPIRE's certificates and JWTs, through renewals and a new CA (needs spire-server and spire-agent).
	$(TEST_PROGRAMS)
	etcd=$$(tests/etcd/compat/fetch-etcd) && ETCD_DIR="$$etcd" $(ISOLATE) tests/deployment/identities/spire

upgrade: ## Replaces the members of a cluster of each released version one by one by today's, and back, under load.
	tests/operator/upgrade/run

console: ## Clicks through the console in a real browser (fetches Debian's Chromium if there is none).
	$(TEST_PROGRAMS)
	browser=$$(tests/operator/console/fetch-browser) && PATH="$$PATH:$$browser" $(ISOLATE) tests/operator/console/run

##@ Long tests with faults

.PHONY: proof robustness simulation kill-test power-test members wipes snapshot-kills outside planted watch-faults watch-zero readers fuzz

proof: ## Runs seeds, scripts, kills, losses of power, wipes, robustness and upgrades on one commit, with a line for each.
	tests/proof

robustness: N =
robustness: ## Runs etcd's robustness suite N times (N=8 SEED=1 JOBS=1; SHAPE=five FAULT=partition; ETCD=3.7.4; ARGS=-self-test).
	$(if $(KVORUM_DIR)$(ETCD),,$(TEST_PROGRAMS))
	$(strip tests/etcd/robustness/run $(N:%=-runs %) $(SEED:%=-seed %) $(JOBS:%=-jobs %) $(SHAPE:%=-shape %) $(FAULT:%=-fault %) \
		$(if $(ETCD),-etcd) $(KVORUM_DIR:%=-programs %) $(KVORUM_RELEASED:%=-release %) $(ARGS))

simulation: N = 100
simulation: ## Runs N seeds of the deterministic simulation: whole clusters under random faults (N=100).
	$(CARGO) run --profile simulation -p kvorum-simulation --bin kvorum-sim -- --seeds $(N)

kill-test: ## Kills and restarts members N times under load (N=1000).
	$(CARGO) build --release
	KVORUM_TEST_KILLS=$(N) $(CARGO) test --release -p kvorum-tests --test scenarios -- first_light::kills --nocapture

power-test: ## Takes the power from members on simulated disks in N rounds (N=1000).
	KVORUM_TEST_POWER_ROUNDS=$(N) $(CARGO) test --release -p kvorum-tests --test scenarios -- first_light::power --nocapture

members: N = 20
members: ## Grows to five and shrinks to one under load N times, and replaces members 50 times (N=20).
	$(CARGO) build --release
	KVORUM_TEST_MEMBER_ROUNDS=$(N) KVORUM_TEST_MEMBER_REPLACEMENTS=50 $(CARGO) test --release -p kvorum-tests --test scenarios -- cluster::grow --nocapture

wipes: N = 200
wipes: ## Wipes members with autopilot and 100 MB under load N times, and runs about 1,000 seeds with autopilot (N=200).
	$(CARGO) build --release
	KVORUM_TEST_WIPES=$(N) KVORUM_TEST_WIPE_MB=100 $(CARGO) test --release -p kvorum-tests --test scenarios -- cluster::wipes --nocapture
	$(CARGO) run --profile simulation -p kvorum-simulation --bin kvorum-sim -- --only-autopilot --seeds 4000

snapshot-kills: N = 50
snapshot-kills: ## Kills followers while they install snapshots, and their senders, N times each (N=50).
	KVORUM_TEST_SNAPSHOT_ROUNDS=$(N) $(CARGO) test --workspace --test cluster -- install_crashes --nocapture

outside: N = 50
outside: ## Checks every response that clients get from real processes, through N rounds of each kind of fault, as root (N=50).
	$(CARGO) build --release
	KVORUM_TEST_OUTSIDE_ROUNDS=$(N) $(CARGO) test --release -p kvorum-tests --test scenarios -- outside:: --nocapture --test-threads 1

planted: ## Brings the fault of tests/faults/simulation/patches/P.patch back, and looks for a seed that finds it (P=stale-read).
	tests/faults/simulation/planted $(P)

watch-faults: N = 20
watch-faults: ## Watches through kills, leader changes, compactions and snapshots, N rounds of each (N=20).
	$(CARGO) build --release
	KVORUM_TEST_WATCH_ROUNDS=$(N) $(CARGO) test --release -p kvorum-tests --test scenarios -- watch::faults --nocapture

watch-zero: N = 10000
watch-zero: ## Creates N watches from now on while 8 clients put (N=10000).
	KVORUM_TEST_WATCH_ZERO=$(N) $(CARGO) test --release -p kvorum-tests --test scenarios -- watch::zero --nocapture

readers: ## A million steps of readers, a writer and a compaction at once, against the model.
	KVORUM_MVCC_STEPS=1000000 $(CARGO) test --release -p kvorum-mvcc --test suite -- concurrency

fuzz: N = 60
fuzz: ## Runs every fuzz target under libFuzzer for N seconds each (N=60; needs cargo-fuzz and a nightly toolchain).
	tests/faults/fuzz/run $(N)

##@ Measurements

.PHONY: bench ready-times encode-cost

# $(call bench,NAME,ARGUMENTS) builds what a benchmark needs, and runs it. `peer` builds for itself.
define bench
$(if $(filter peer,$(1)),,$(CARGO) build --release)
$(if $(filter migration,$(1)),$(CARGO) build --release -p kvorum-etcd-data --example write_sample)
$(strip tests/speed/bench/$(1) $(2))
endef

BENCHMARKS = $(sort $(notdir $(filter-out %.py %/__pycache__,$(wildcard tests/speed/bench/*))))

bench: ## Runs a benchmark of tests/speed/bench (B=soak ARGS='--minutes 60'); without B, lists them.
ifeq ($(B),)
	@echo "make bench B=NAME [ARGS='...']"
	@for name in $(BENCHMARKS); do printf '  %-13s' $$name; sed -n '2{s/"""//g;p;}' tests/speed/bench/$$name; done
else
	$(if $(filter $(B),$(BENCHMARKS)),,$(error there is no benchmark $(B): `make bench` lists them))
	$(call bench,$(B),$(ARGS))
endif

ready-times: ## How long a cluster in one process takes until it serves clients, against its goals.
	$(CARGO) run --release -p kvorum-server --example ready_times

encode-cost: ## What the encoding of entries allocates, with pooled buffers and without.
	$(CARGO) run --release -p kvorum-consensus --example encode

##@ Packages

.PHONY: deb host-test image image-test release release-smoke publish packaging-test publish-test

deb: ## Builds a Debian package into target/packages.
	packaging/release deb

host-test: ## Replaces Debian's etcd by the package on hosts with a real systemd, with reboots, as root (ARGS='cluster --hold').
	$(if $(KVORUM_DIR),,$(TEST_PROGRAMS))
	tests/deployment/host/run $(ARGS)

image: ## Builds an OCI image into target/packages (IMAGE=registry.example.org/etcd:3.7.4).
	IMAGE=$(IMAGE) packaging/release image

image-test: ARCHIVE = $(shell ls -t target/packages/kvorum-*-image-$$(dpkg --print-architecture).tar | head -n 1)
image-test: ## Runs the image of `make image` and compose.yaml with podman, as root (ARCHIVE=FILE for another one).
	tests/deployment/kubernetes/image $(or $(ARCHIVE),$(error there is no image: run `make image`, or set ARCHIVE)) $(ARGS)

release: ## Builds tarballs, Debian packages and images for amd64 and arm64, the chart, an SBOM and checksums (SIGN=cosign.key).
	IMAGE=$(IMAGE) packaging/release all

release-smoke: ARCHITECTURES = amd64 arm64
release-smoke: ## Runs the programs in the packages of that release (needs qemu-user).
	for architecture in $(ARCHITECTURES); do .ci/isolate packaging/smoke $$architecture || exit; done

publish: ## Pushes the image and the chart of that release to their registry, and signs them (SIGN=cosign.key).
	packaging/publish target/packages

packaging-test: ## Tests the scripts that build packages, with programs that stand in for kvorum's.
	packaging/test

publish-test: ## Publishes such packages to a registry on loopback, and verifies them as the docs say (needs micromamba).
	.ci/fetch-tool cosign && .ci/fetch-tool skopeo && tests/deployment/kubernetes/fetch-helm && packaging/fetch-registry
	.ci/isolate packaging/test-publish

# Other names for `make bench B=...`, which `make help` does not list.

.PHONY: full-disk memory small
.PHONY: bench-peer lease-scale watch-scale watch-long curve soak distance

full-disk memory small:
	$(call bench,$@)

bench-peer:
	$(call bench,peer)
	$(call bench,store)

lease-scale:
	$(call bench,leases)

watch-scale:
	$(call bench,watchers)

watch-long: N = 600
watch-long:
	$(call bench,watchers,--long $(N))

curve: GIGABYTES = 1,5,10,20
curve:
	$(call bench,curve,--gigabytes $(GIGABYTES))

soak: MINUTES = 10
soak:
	$(call bench,soak,--minutes $(MINUTES))

distance: SECONDS = 60
distance:
	$(call bench,distance,--seconds $(SECONDS))
