# Two commands to begin with:
#
#   make preview  installs what is missing, makes a quick build, and shows mesh with real programs
#   make test     installs what is missing, and tests the same build
#
# Both work as root, and as an ordinary user with sudo for the packages.

PREFIX  ?= /usr/local
DESTDIR ?=
SWIFT   := Scripts/swift
OURS    := Package.swift Sources Tests

.PHONY: demo preview check test test-all test-rest test-long test-machines build bench fuzz fmt lint install uninstall deb release clean

demo: build
	@Scripts/set-up demo
	@Scripts/demo

# The same demo from an unoptimized build, which is too slow to install or to measure. Its first part needs only three executables.
preview:
	@Scripts/set-up build demo
	@Scripts/build-debug --launch
	@MESH_BIN="$(CURDIR)/.build/debug" Scripts/demo launch
	@echo
	@Scripts/build-debug
	@MESH_BIN="$(CURDIR)/.build/debug" Scripts/demo rest
	@echo "This build is unoptimized. To use mesh, run: make build"

# For each edit. Here and for `make test`, FILTER=SealTests chooses tests by a regular expression.
check:
	@Scripts/test check '$(value FILTER)'

test:
	@Scripts/test test '$(value FILTER)'

test-all:
	@Scripts/test all

# `make test-all` is `make test`, this, and `make lint`.
test-rest:
	@Scripts/test rest

# Here and for `make test-machines`, RESUME=1 continues an interrupted run.
test-long:
	@MESH_TEST_RESUME=$(RESUME) Scripts/test long

# Boots Debian 12 and 13 in qemu, and needs root. SYSTEM=trixie chooses one, and CHECKS="names reboot" some checks.
test-machines: build
	@Scripts/set-up machines demo
	@Tests/VirtualMachines/run $(if $(SYSTEM),--system $(SYSTEM)) $(if $(filter 1,$(RESUME)),--resume) $(CHECKS)

# Leaves mesh-launch, mesh-sidecar, mesh-node, mesh-runner and mesh in .build/release.
build:
	@Scripts/set-up build
	@echo "Building for release. A first build takes about 20 minutes on two cores; later ones compile only what has changed."
	@Scripts/build

bench: build
	@Scripts/set-up bench
	@Tests/Benchmarks/run
	@Tests/Benchmarks/connection-cost
	@Tests/Benchmarks/links

fuzz:
	@Scripts/set-up build
	@Tests/Fuzz/run --long

fmt:
	@$(SWIFT) format --in-place --parallel --recursive $(OURS)

lint:
	@Scripts/lint
	@$(SWIFT) format lint --strict --parallel --recursive $(OURS)

# What `make build` left; root is needed only where PREFIX is root's.
install:
	@Deploy/install "$(DESTDIR)" "$(PREFIX)"

uninstall:
	@Deploy/install --remove "$(DESTDIR)" "$(PREFIX)"

# A Debian package of the same, in .build/packages.
deb:
	@Scripts/dependencies package
	@Deploy/deb

# Everything that is published, from the sources alone: the same bytes each time. The licences and the bill of materials
# are read from .build/checkouts, which that build doesn't fill.
release:
	@Scripts/set-up build
	@Scripts/dependencies package
	@Scripts/build-published
	@$(SWIFT) package resolve
	@MESH_BIN=.build/published/release Deploy/release

clean:
	@rm -rf .build
