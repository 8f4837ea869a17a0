# Runs `make test` for pushes and pull requests. For a tag it also builds the release, and keeps its files as artifacts.
name: CI

on:
  push:
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: swift:6.3-bookworm
      # --privileged: the tests make namespaces, mounts and control groups, and open /dev/net/tun.
      # --init: the container's own first process reaps no orphans, which would count as left over.
      # --volume: the tests mount overlays, whose upper directories can't lie on the container's own overlay.
      options: --privileged --init --volume /tmp --volume /var/tmp --volume /home
    steps:
      - name: Prepare the container
        run: |
          apt-get -q update
          apt-get -q install -y --no-install-recommends make
          # The checkout belongs to the runner's user, and the steps run as root.
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
          # The kernel is Ubuntu's, which restricts the user namespaces of ordinary users.
          restriction=/proc/sys/kernel/apparmor_restrict_unprivileged_userns
          [ ! -e $restriction ] || echo 0 >$restriction
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: make test
      # `make test` lints only the files that differ from the upstream branch, and here none does.
      - run: make lint
      - name: Keep the logs
        if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: test-logs
          path: .build/test-logs
          include-hidden-files: true
          if-no-files-found: ignore
          retention-days: 14

  release:
    if: github.ref_type == 'tag'
    strategy:
      fail-fast: false
      matrix:
        include:
          - { architecture: x86-64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    name: release (${{ matrix.architecture }})
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    container:
      # Debian 12 has the oldest libraries that the executables are to run with.
      image: swift:6.3-bookworm
      # Scripts/build-published makes a mount namespace, and turns random addresses off.
      options: --cap-add SYS_ADMIN --security-opt seccomp=unconfined --security-opt apparmor=unconfined
    steps:
      - name: Prepare the container
        run: |
          apt-get -q update
          apt-get -q install -y --no-install-recommends make
          # The checkout belongs to the runner's user, and the steps run as root.
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v6
        with:
          # Deploy/version looks for the tag.
          fetch-depth: 0
          persist-credentials: false
      - name: Compare the tag with the version
        run: |
          version=$(sed -nE 's/.*let version = "(.*)".*/\1/p' Sources/Base/Primitives/MeshRelease.swift)
          if [[ -z $version || $GITHUB_REF_NAME != *"$version" ]]; then
            echo "error: the tag $GITHUB_REF_NAME doesn't end with '$version', the version in Sources/Base/Primitives/MeshRelease.swift" >&2
            exit 1
          fi
      - run: make release
      - uses: actions/upload-artifact@v6
        with:
          name: mesh-${{ matrix.architecture }}
          path: .build/packages
          include-hidden-files: true
          if-no-files-found: error
