#!/bin/bash
# The functions that all checks share. The image `verbs` has busybox, and its version in /version.
set -Eeuo pipefail
trap 'echo "FAILED at ${BASH_SOURCE[0]##*/}:$LINENO: $BASH_COMMAND"' ERR

dc() { docker compose "$@"; }

# same EXPECTED COMMAND…
same() {
    local expected=$1 found
    shift
    found=$("$@")
    [ "$found" = "$expected" ] || { echo "FAILED: $* printed '$found' instead of '$expected'" && exit 1; }
}

# says TEXT COMMAND…: the command succeeds, and its output or error output has the text.
says() {
    local expected=$1 found
    shift
    found=$("$@" 2>&1) || { echo "FAILED: $*: $found" && exit 1; }
    [[ $found == *"$expected"* ]] || { echo "FAILED: $* printed '$found' without '$expected'" && exit 1; }
}

# refused TEXT COMMAND…: the command fails, and its error names the cause.
refused() {
    local expected=$1 found
    shift
    if found=$("$@" 2>&1); then echo "FAILED: $* succeeded: $found" && exit 1; fi
    [[ $found == *"$expected"* ]] || { echo "FAILED: $* printed '$found' without '$expected'" && exit 1; }
}

eventually() {
    for _ in {1..300}; do
        if "$@"; then return; fi
        sleep 0.1
    done
    echo "FAILED: waited in vain for $*" && exit 1
}

# project DIRECTORY [KEYS [LINES]]: writes a project whose service `db` idles, and has the volume `data`.
project() {
    mkdir -p "$1"
    printf 'services:\n  db: {%s, %s}\nvolumes: {data: {}}\n%s\n' "$IDLE" "${2:-volumes: [data:/data]}" "${3:-}" >"$1/compose.yaml"
}
IDLE="image: 'verbs:1', command: [sleep, '9999']"

save() { dc "${@:2}" exec -T db sh -c "echo $1 >/data/row"; }
saved() { dc "$@" exec -T db sh -c 'cat /data/row 2>/dev/null || echo none'; }

# at_b COMMAND…: runs the command on the second of three hosts.
at_b() {
    nsenter --net="$STAGE/b.net" env MESH_RUNTIME_DIR="$STAGE/b/runtime" MESH_STATE_DIR="$STAGE/b/state" \
        MESH_CONFIG_DIR="$STAGE/b/config" "$@"
}

# Gives the rest of a script a host of its own.
own_host() {
    local kind
    for kind in RUNTIME STATE CONFIG CACHE; do export "MESH_${kind}_DIR=$PWD/.$kind"; done
    export HOME=$PWD
}

# Gives the rest of a script a host with a real docker engine. `real COMMAND…` then runs without mesh's links.
start_engine() {
    own_host
    mkdir engine
    "$CHECKOUT/Tests/EndToEnd/Docker/engine" engine >engine.log 2>&1 &
    engine=$!
    trap 'kill $engine; wait $engine' EXIT
    export DOCKER_HOST=unix://$PWD/engine/docker.sock
    without_links=$PWD/engine:${PATH//$STAGE\/links:/}
    PATH=$STAGE/links:$without_links
    eventually test -S engine/docker.sock
    eventually real docker info
    cp "$STAGE/tree.tar.gz" tree.tar.gz
    # docker would wait ten seconds for each idle program to stop.
    IDLE+=", stop_signal: SIGKILL"
}
real() { PATH=$without_links command "$@"; }
