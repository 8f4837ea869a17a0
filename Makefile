# Two commands to begin with:
#
#   make demo     installs what is missing, builds, runs the main job on real programs
#   make test     installs what is missing, runs every test
#
# Both work as root, and as an ordinary user with sudo for the packages.

PREFIX  ?= /usr/local
DESTDIR ?=
SWIFT   := Scripts/swift
OURS    := Package.swift Sources Tests

.PHONY: demo preview test test-long build bench fuzz fmt lint install uninstall deb release clean

demo: build
	@Scripts/set-up demo
	@Scripts/demo

# The same demo from an unoptimized build, which is too slow to install or to measure.
preview:
	@Scripts/set-up build demo
	@MESH_BUILD_PRODUCTS=1 MESH_BUILD_ONCE=1 $(SWIFT) build --scratch-path .build/preview -debug-info-format none \
		--disable-index-store -Xswiftc -Onone -Xswiftc -no-emit-module-separately-wmo -Xswiftc -use-ld=lld
	@MESH_BIN="$(CURDIR)/.build/preview/debug" Scripts/demo
	@echo "This build is unoptimized. To use mesh, run: make build"

test:
	@Scripts/test

test-long:
	@Scripts/test --long

# Leaves mesh-launch, mesh-sidecar, mesh-node, mesh-runner and mesh in .build/release.
build:
	@Scripts/set-up build
	@Scripts/build

bench: build
	@Scripts/set-up bench
	@Tests/Benchmarks/run

fuzz:
	@Scripts/set-up build
	@Tests/Fuzz/run --long

fmt:
	@$(SWIFT) format --in-place --parallel --recursive $(OURS)

lint:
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

# Everything that is published, from the sources alone: the same bytes each time.
release:
	@Scripts/set-up build
	@Scripts/dependencies package
	@Scripts/build-published
	@MESH_BIN=.build/published/release Deploy/release

clean:
	@rm -rf .build
