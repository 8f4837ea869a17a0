# Sourced by each check. A check runs as root and changes its host, so it needs namespaces or a virtual machine of its own.
# The workloads belong to CHECK_USER, by default root.
# shellcheck shell=bash

failures=0
timeout=${MESH_TEST_SECONDS:-30}
work=$(mktemp -d /var/tmp/host-changes.XXXXXX)
chown "${CHECK_USER:=root}:" "$work"
chmod 755 "$work"
cd "$work" || exit
launches=()

use_own_directories() {
    export MESH_RUNTIME_DIR=$work/run MESH_STATE_DIR=$work/state MESH_CONFIG_DIR=$work/config MESH_CACHE_DIR=$work/cache
    export TMUX_TMPDIR=$work
}

owner=(setpriv --reuid "$CHECK_USER" --regid "$(id -g "$CHECK_USER")" --init-groups env -u XDG_RUNTIME_DIR)
[ "$CHECK_USER" != root ] || owner=(env)
mesh() { "${owner[@]}" mesh "$@"; }
mesh-launch() { "${owner[@]}" mesh-launch "$@"; }

# inside WORKLOAD SCRIPT
inside() { mesh exec "$1" -- sh -c "$2"; }

# start NAME ARGUMENT…: launches a workload in the background, and waits until it runs.
start() {
    "${owner[@]}" mesh-launch --name "$@" </dev/null >"$work/$1.log" 2>&1 &
    launches+=($!)
    soon "$1 runs" '^yes$' inside "$1" 'echo yes' || cat "$work/$1.log"
}

stop_launches() {
    [ ${#launches[@]} = 0 ] || { kill "${launches[@]}" 2>/dev/null; wait "${launches[@]}"; }
    launches=()
}

# within SECONDS NAME PATTERN COMMAND…: passes once the command's output matches.
within() {
    local deadline=$((SECONDS + $1)) begun=$SECONDS output pause=1
    while output=$("${@:4}" 2>&1 </dev/null); ! [[ $output =~ $3 ]]; do
        if [ $SECONDS -ge $deadline ]; then
            failures=$((failures + 1))
            printf 'FAIL  %s: expected %q\n%s\n' "$2" "$3" "$(tail -n 20 <<<"$output" | sed 's/^/      /')"
            return 1
        fi
        sleep "0.$pause"
        pause=$((pause < 9 ? pause + 1 : 9))
    done
    echo "ok    $2 ($((SECONDS - begun)) s)"
}

step() { within 0 "$@"; }
soon() { within "$timeout" "$@"; }

# Imports the image `box`, which has this host's static busybox.
import_box() {
    mkdir -p box/{bin,etc,tmp}
    cp "$(command -v busybox)" box/bin/
    for applet in sh sleep cat ls touch httpd; do ln -s busybox "box/bin/$applet"; done
    tar -C box -cf box.tar .
    step 'an image is imported' box mesh image import box.tar box
}

finish() {
    stop_launches
    [ -z "${MESH_RUNTIME_DIR:-}" ] || mesh node stop >/dev/null 2>&1
    cd / && rm -rf --one-file-system "$work"
    exit $((failures > 0))
}
