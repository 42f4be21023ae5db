# Entry points for people. Each target runs cargo or xtask, which do the work.
#
#   make run      a local cluster of three members; ARGS="--members 1" is passed to `quorate local`
#   make test     the tests that need only Rust and etcd
#   make test-all the same, and those that need Kubernetes or etcd's own suites; ARGS=--large runs only these,
#                 and ARGS=--help lists the suites
#   make test-changed
#                 the quick tests that the uncommitted changes can affect; SINCE=HEAD~1 includes the last commit
#   make check    format, lints and documentation; run it before a commit
#   make docs     the manual as a site with search, at target/docs; needs mdBook, or micromamba to install it
#   make qualify  every kind of test once, before a release; needs root; STEPS="core bench" selects some,
#                 and `cargo xtask qualify --help` lists them
#   make tools    real etcd and its tools, at target/tools
#   make more     the long suites; SUITES="history walks" selects some, BUDGET_S=600 stops after that many seconds;
#                 `cargo xtask more --help` lists them, and the ways to shorten them
#   make simulate members on a simulated kernel with faults; ARGS="--days 10", ARGS="--seed 7 --trace"
#   make chaos-membership SEED=1 WALKS=200 STEPS=30
#                 random walks through memberships, with kills and cut links; AT_ONCE=2, TIME_S=200 for one walk
#   make test-profiles
#                 the tests of CPU profiles with the release program, which has debug information
#   make bench    comparison with etcd, also next to runaways and floods; ARGS="--quick" runs only `bench-etcd compare`
#   make bench-size
#                 starts, maintenance under load with 2.8 GB, and many watchers, next to etcd (ARGS="--keys 500000"), and
#                 each call and command at two sizes; ARGS="--only cluster" for three members of 8 GB
#   make bench-operator
#                 the operator: time to Ready, write outages, API requests, memory; ARGS="--quick", ARGS="--only many --json"
#   make bench-faults
#                 what each kind of client loses at a sick member, next to etcd; needs root; ARGS="disk-hang stall-4"
#   make bench-backup
#                 backup and restore of 1 GB next to etcd's tools; needs 6 GB in the temporary directory
#   make images   OCI layouts of quorate and quorate-operator, at target/images
#   make release  archives, .deb and .rpm for amd64 and arm64, at target/dist; ARGS="--quick amd64" builds faster;
#                 QUORATE_SIGNING_KEY=FINGERPRINT signs the checksums with GnuPG
#   make pgo      a profile of the member under load; with QUORATE_PGO=FILE, images and releases are optimised by it
#   make image-etcd
#                 the images with etcd's conventions, without and with a shell, at target/images; needs the tools of
#                 `make release`
#   make test-release
#                 checks the files in target/dist, the packages under systemd in containers; needs Debian and root;
#                 ARCHITECTURES=amd64 if only that was built; ARGS selects tests by parts of their names
#
# These start a whole Kubernetes of three nodes on this machine, and remove it afterwards. They need Linux and root.
#
#   make run-kube   the operator from its chart and a QuorateCluster of three; prints the KUBECONFIG; ARGS="--nodes 1"
#   make test-kube  the operator's tests in their long forms, then scenarios with a real kubelet;
#                   with KUBECONFIG=... and REGISTRY=... only the scenarios, on that Kubernetes, without those that
#                   break nodes; needs the images in the registry (make kube-images); ARGS="--keep" keeps the logs;
#                   IMAGES=--quick uses images without optimisation, which build much faster
#   make kube-scenarios
#                   of these only the scenarios with IPv6, TLS, auth and the API server on Quorate
#   make test-kubeadm
#                   kubeadm itself with the image etcd: init, join, exchange, hung disks, upgrade, restore; takes IMAGES;
#                   ARGS="init renew" selects stages; QUORATE_BIN=FILE takes that member, and quorate-backup next to it
#
#   `cargo xtask help` lists further commands, and `cargo xtask help variables` the variables of the tests.

# Tests are built for the whole workspace in one call. A single package, or programs without tests, would need other
# features of the same libraries, and cargo would compile these once more.

.PHONY: help run test test-all test-changed check docs qualify kube-scenarios kube-other-scenarios test-kubeadm test-profiles tools more simulate chaos-membership bench bench-size bench-operator bench-faults bench-backup image-etcd pgo release test-release need-rust need-go
.DEFAULT_GOAL := help

TARGET := $(or $(CARGO_TARGET_DIR),target)

# The same packages for all benchmarks and for the long suites, so that the member is compiled once.
# For that, quorate-backup also needs a call of its own; see `release_member` in xtask/src/build.rs.
BUILD_RELEASE = cargo build --release --config tests/sim/lines.toml --package quorate --package quorate-backup --package bench-etcd

# $(call need,PROGRAM,HOW TO INSTALL IT)
need = @command -v $(1) >/dev/null 2>&1 || { echo "$(1) is not installed or not on PATH; install it: $(2)" >&2; exit 1; }

# $(call need_tests,TEST PROGRAM,FILTER): cargo passes if a filter matches no test.
need_tests = @cargo test --workspace --test $(1) $(2) -- --list | grep ': test$$' >/dev/null || \
	{ echo "found no test $(2) in the program $(1); correct the filter in the Makefile, or the build" >&2; exit 1; }

help:
	@sed -n 's/^#   //p' Makefile

# The first line on standard output is the list of endpoints.
run: need-rust
	@[ -x $(TARGET)/quick/quorate ] || echo "Building quorate: about two minutes on two cores, the first time." >&2
	@cargo build --profile quick --package quorate
	@exec $(TARGET)/quick/quorate local --console $(ARGS)

# Works without Go: the tests that need real etcd are then skipped and listed.
test: need-rust
	@cargo xtask ci --core

test-all: need-rust
	@cargo xtask ci $(ARGS)

test-changed: need-rust
	@cargo xtask changed $(SINCE)

check: need-rust
	@cargo xtask check

docs: need-rust
	@cargo xtask docs

qualify: need-rust need-go
	@cargo xtask qualify $(STEPS)

tools: need-rust need-go
	@cargo xtask tools

more: need-rust
	@cargo xtask more $(SUITES) $(foreach name,BUDGET_S ROUNDS ONLY,$(if $($(name)),$(name)=$($(name))))

simulate: need-rust
	$(BUILD_RELEASE) --package sim --bin quorate --bin sim
	@exec $(TARGET)/release/sim $(ARGS)

chaos-membership: need-rust
	cargo build --workspace --all-targets
	$(call need_tests,robustness,walks::random_walks)
	QUORATE_SEED_FIRST=$(or $(SEED),1) QUORATE_WALKS=$(or $(WALKS),200) QUORATE_WALK_STEPS=$(or $(STEPS),30) \
	QUORATE_WALK_S=$(or $(TIME_S),200) QUORATE_WALKS_AT_ONCE=$(or $(AT_ONCE),2) \
	cargo test --workspace --test robustness walks::random_walks -- --nocapture

test-profiles: need-rust need-go
	@cargo xtask tools etcd
	$(BUILD_RELEASE) --bin quorate
	$(call need_tests,e2e,profiles::)
	QUORATE_BIN=$(abspath $(TARGET))/release/quorate cargo test --workspace --test e2e profiles::

bench: need-rust tools
	$(BUILD_RELEASE) --bin quorate --bin bench-etcd
	@QUORATE_TOOLS="$${QUORATE_TOOLS:-target/tools}" exec $(TARGET)/release/bench-etcd compare \
		$(if $(filter all,$(QUORATE_TESTS)),--no-skip) $(ARGS)
	$(if $(ARGS),,@QUORATE_TOOLS="$${QUORATE_TOOLS:-target/tools}" $(TARGET)/release/bench-etcd size --only overload)

bench-size: need-rust tools
	$(BUILD_RELEASE) --bin quorate --bin bench-etcd
	$(BUILD_RELEASE) --bin quorate-backup
	@QUORATE_TOOLS="$${QUORATE_TOOLS:-target/tools}" exec $(TARGET)/release/bench-etcd size \
		--backup-program $(TARGET)/release/quorate-backup $(ARGS)

bench-operator: need-rust need-go
	@cargo xtask bench-operator $(ARGS)

# With QUORATE_BIN, that program is measured and no other is built.
bench-faults: need-rust need-go
	@cargo xtask tools etcd faultload patroni-3.0 patroni-4.1
	cargo build --workspace --all-targets
	@$(TARGET)/debug/bench-faults --check $(ARGS)
	$(if $(QUORATE_BIN),,$(BUILD_RELEASE) --bin quorate)
	@QUORATE_BIN=$(abspath $(or $(QUORATE_BIN),$(TARGET)/release/quorate)) \
	exec $(TARGET)/debug/bench-faults --logs $(TARGET)/bench-faults $(ARGS)

bench-backup: need-rust need-go
	@cargo xtask tools etcd s3
	$(BUILD_RELEASE) --bin quorate
	$(BUILD_RELEASE) --bin quorate-backup
	$(call need_tests,operator,backup::bench)
	QUORATE_OPERATOR=whole QUORATE_BIN=$(abspath $(TARGET))/release/quorate \
	cargo test --workspace --test operator backup::bench -- --nocapture

images: need-rust
	@cargo xtask images

image-etcd: need-rust need-go
	@cargo xtask images etcd etcd-shell

pgo: need-rust need-go
	@cargo xtask pgo

release: need-rust need-go
	@cargo xtask release $(ARGS)

test-release: need-rust need-go
	@cargo xtask tools etcd etcd-last-release s3 cyclonedx
	@tests/release/run.sh $(TARGET) $(ARGS)

# Only a KUBECONFIG on make's own command line is used: one from the environment may point to a cluster that must not
# be used for tests.
ifeq ($(origin KUBECONFIG),command line)
test-kube: need-rust need-go
	@cargo xtask tools kube helm
	@cargo build --package kubecluster --package kubectl-quorate
	@$(KUBE_CLUSTER) test --kubeconfig $(KUBECONFIG) $(if $(REGISTRY),--registry $(REGISTRY)) $(ARGS)
else
test-kube: need-rust need-go
	@cargo xtask more operator operator-migration shards upgrade
	@$(MAKE) --no-print-directory kube-scenarios kube-other-scenarios
endif

kube-scenarios: kube-tools kube-images
	cargo build --workspace --all-targets
	@$(if $(IMAGES),QUORATE_BIN=$(abspath $(TARGET))/quick/quorate) \
	$(KUBE_CLUSTER) test --store quorate --ip-families ipv6 $(ARGS)

# Only IPv4 has the scenarios with the image `etcd` and with a migration.
kube-other-scenarios: kube-tools kube-images
	@cargo xtask images $(IMAGES) etcd
	cargo build --workspace --all-targets
	@$(KUBE_CLUSTER) test --store etcd --plain $(ARGS)
	@$(KUBE_CLUSTER) test --nodes 1 --ip-families ipv6,ipv4 install helm_test three_members reach_every_family $(ARGS)
	@$(KUBE_CLUSTER) test --nodes 1 --ip-families ipv4,ipv6 install helm_test three_members reach_every_family $(ARGS)
	@$(KUBE_CLUSTER) cleanup --nodes 1

test-kubeadm: need-rust need-go
	@cargo xtask tools etcd kube kube-node kubeadm containerd
	@cargo xtask images $(IMAGES) $(if $(QUORATE_BIN),--prebuilt=$(QUORATE_BIN)) etcd real-etcd control-plane pause
	cargo build --package kubecluster
	@exec $(KUBE_CLUSTER) kubeadm $(ARGS)

# `images --quick` also builds kube-cluster and the plugin.
run-kube: need-rust need-go
	@[ -x $(TARGET)/quick/kube-cluster ] || \
		echo "Building Kubernetes and the images: about 20 minutes on two cores, the first time." >&2
	@$(MAKE) --no-print-directory kube-tools
	@cargo xtask images --quick quorate quorate-operator pause
	@exec $(TARGET)/quick/kube-cluster show $(ARGS)

KUBE_CLUSTER = $(TARGET)/debug/kube-cluster

kube-tools: need-rust need-go
	@cargo xtask tools etcd etcd-3.5.37 kube kubeload helm kube-node containerd coredns

# The version to upgrade to is a second build of the same source. The current one is built last and remains in the target
# folder.
NEXT_VERSION = $(shell awk -F '[".]' '/^version = / { print $$2 "." ($$3 + 1) ".0"; exit }' Cargo.toml)
kube-images: need-rust
	@QUORATE_VERSION=$(NEXT_VERSION) cargo xtask images $(IMAGES) quorate quorate-operator
	@cargo xtask images $(IMAGES) quorate quorate-operator kube-cluster pause old-etcd

need-rust:
	$(call need,cargo,curl --proto '=https' -sSf https://sh.rustup.rs | sh)
	$(call need,cc,apt-get install gcc libc6-dev)

need-go:
	$(call need,go,Go 1.27 or newer from https://go.dev/dl)
