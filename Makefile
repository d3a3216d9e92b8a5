# Every target sets up what it needs (scripts/setup.sh) and is quick when there is nothing to set up.
#
#   make demo [ARGS=--keep]    the whole of lbd in a lab of network namespaces
#   make test-unit [ONLY=pattern]  the unit tests: no root, and only the packages of the build
#   make test [ONLY=pattern]   unit tests, contract tests, the binary and the main labs
#   make test-labs [ONLY=pattern]  the other labs, the system tests, the simulation and the model checks.
#                              ONLY selects from the tests of both, by path or else by test name
#   make test-all [ONLY=pattern]   both, plus slow labs, emulated machines and a real cluster. It runs only the files that
#                              have not passed on this source tree; delete build/test-results.jsonl to start afresh
#   make vm-test [ONLY=file]   only the emulated machines
#   make sim-full [ONLY=file]  the simulation with as many seeds as its figures ask for: an hour or two
#   make check                 types, lint and format, import layers and style, dead code and vocabulary
#   make types                 only the types of src
#   make lint                  only lint and format
#   make soak [SECONDS=60] [SEED=n] [EQUAL_TO=commit]   the simulation, edits of pools and comparisons with the last release, with random seeds or one again
#   make chaos [SEED=n] [MINUTES=10] [PLAN=file]   random events against real daemons, or a saved plan again (root)
#   make fuzz [PACKETS=10000000]      mutated packets of BGP, BFD and gossip through the decoders and into what is behind them: minutes
#   make bench [ONLY=name]     every benchmark, or one
#   make binary                build/lbd and build/lbctl, the single executable
#   make deb                   the Debian package, build/lbd_<version>_<architecture>.deb
#   make chart                 the Helm chart, and its image for this machine's architecture: build/chart
#   make apt-repo [KEY=file]   a signed repository with it for apt, build/apt
#   make release KEY=file      all packages, the image and the chart, signed, with repositories for apt and dnf: build/release.
#                              RELEASES=https://… is the place of the releases, for the documentation in the packages
#                              REGISTRY_PREFIX=host/path makes host/path/lbd the chart's default image
#   make docs                  write the reference pages that are generated from the source
#   make ebpf                  compile the eBPF programs after a change to a *.bpf.c
#   make format                write what `make check` would ask for
#   make clean                 remove what was built (node_modules stays)

SHELL := /bin/bash
.DEFAULT_GOAL := help
# nft, tcpdump and arping are in sbin, which is not on a plain user's PATH. scripts/fallback has an npm for machines without one.
export PATH := $(CURDIR)/node_modules/.bin:$(PATH):/usr/sbin:/sbin:$(CURDIR)/scripts/fallback

NODE := node_modules/.bin/node
BIN := node_modules/.bin
BUILD_BINARY := flock .cache/binary.lock $(NODE) scripts/build-sea.mjs

.PHONY: help setup setup-build setup-tests setup-all setup-kubernetes demo test-unit test test-labs test-all vm-test sim-full check types lint check-types check-lint check-layers check-dead check-prose bench soak chaos fuzz binary deb chart apt-repo release docs ebpf format clean

help:
	@sed -n 's/^#   //p' Makefile

setup:
	@scripts/setup.sh

setup-build:
	@scripts/setup.sh build

binary: setup-build
	@$(BUILD_BINARY)

# DEB_ARGS are arguments of scripts/build-deb.ts, such as `--compression zstd`.
deb: setup binary
	@$(NODE) scripts/build-deb.ts $(DEB_ARGS)

# It runs on users' nodes, so it avoids `setup`, which also installs the tools of the labs. The quick start finds the two files with
# wildcards, so neither earlier versions nor the parts of the image may remain.
chart:
	@scripts/setup.sh chart
	@$(BUILD_BINARY)
	@rm -rf build/chart
	@$(NODE) scripts/build-image.ts --quick --output build/chart
	@$(NODE) scripts/build-chart.ts --output build/chart
	@rm build/chart/{*.tar.gz,*.raw,.*.stamp}

apt-repo: setup binary
	@$(NODE) scripts/build-apt-repo.ts $(if $(KEY),--key '$(KEY)') "$$($(NODE) scripts/build-deb.ts $(DEB_ARGS))"

release: setup
	@scripts/setup.sh release
	@$(if $(RELEASES),LBD_RELEASES='$(RELEASES)') flock .cache/binary-arm64.lock flock .cache/binary.lock $(NODE) scripts/release.ts $(if $(KEY),--key '$(KEY)') $(if $(REGISTRY_PREFIX),--registry-prefix '$(REGISTRY_PREFIX)') $(RELEASE_ARGS)

# Its set-up comes first, so that a machine that cannot run the demo builds nothing.
demo:
	@scripts/setup.sh demo
	@$(BUILD_BINARY)
	@$(NODE) scripts/demo.ts $(ARGS)

setup-tests:
	@scripts/setup.sh tests

setup-all: setup-kubernetes
	@scripts/setup.sh all

setup-kubernetes: setup
	@scripts/setup.sh kubernetes

test-unit: setup-build
	@$(NODE) scripts/run-tests.ts --suite test/unit -- $(if $(ONLY),'$(ONLY)')

test: setup-tests binary
	@$(NODE) scripts/run-tests.ts --part main -- $(if $(ONLY),'$(ONLY)')

test-labs: setup-tests binary
	@$(NODE) scripts/run-tests.ts --part labs -- $(if $(ONLY),'$(ONLY)')

test-all: setup-all binary
	@LBD_TESTS=all $(NODE) scripts/run-tests.ts --resume -- $(if $(ONLY),'$(ONLY)')

vm-test: setup-all binary
	@LBD_TESTS=all $(NODE) scripts/run-tests.ts 'test/vm/.*$(ONLY)'

sim-full: setup
	@LBD_SIM=full $(NODE) scripts/run-tests.ts 'test/sim/.*$(ONLY)'

soak: setup
	@SECONDS='$(or $(SECONDS),60)' SEED='$(SEED)' $(NODE) test/sim/soak.ts

# make passes the variables of its command line on in the environment.
chaos: setup-tests binary
	@$(NODE) test/chaos/main.ts

fuzz: setup
	@FUZZ_PACKETS='$(or $(PACKETS),10000000)' $(NODE) bench/run.ts decoders gossip-wire

bench: setup-all binary
	@ONLY='$(ONLY)' $(NODE) bench/run.ts $(if $(ONLY),'$(ONLY)')

check: setup-build
	@$(MAKE) --no-print-directory -j2 --output-sync=target --keep-going check-types check-lint check-layers check-dead check-prose
	@echo 'check: types, lint, format, import layers, dead code and prose are in order'

types: setup-build
	@$(BIN)/tsc -p src

lint: setup-build
	@$(MAKE) --no-print-directory check-lint

check-types:
	@$(BIN)/tsc -p .

check-lint:
	@$(BIN)/biome ci --colors=off --error-on-warnings --no-errors-on-unmatched .

check-layers:
	@$(NODE) scripts/check-layers.ts

check-dead:
	@$(BIN)/knip --no-progress

check-prose:
	@$(NODE) scripts/check-prose.ts

docs: setup-build
	@$(NODE) scripts/write-reference.ts

ebpf: setup-build
	@scripts/setup.sh ebpf
	@$(NODE) scripts/compile-ebpf.ts

format: setup-build
	@$(BIN)/biome check --write .

clean:
	rm -rf build .cache
