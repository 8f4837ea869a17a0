# Hosts and routers as network namespaces on one "internet", 203.0.113.0/24; for the measurements beside this file.
# The caller has named the hosts in `hosts`, the first of them `root`. A name says how a host is connected:
#
#   public-N    firewall-N (others can't connect)    keeps-N, changes-N (behind a router that keeps ports, or changes them)
#
# MESH_TEST_BIN names other executables than .build/release; KEEP=1 leaves the hosts' folders there.
bin=$(realpath "${MESH_TEST_BIN:-$(dirname "${BASH_SOURCE[0]}")/../../.build/release}")
folder=$(mktemp -d /tmp/reach.XXXXXX)
name=$(basename "$folder")

on() {
    local host=$1
    shift
    ip netns exec "$name-$host" env -i HOME="$folder" PATH="$bin:/usr/bin:/bin:/usr/sbin:/sbin" \
        MESH_RUNTIME_DIR="$folder/$host/run" MESH_STATE_DIR="$folder/$host/state" \
        MESH_CONFIG_DIR="$folder/$host/config" MESH_CACHE_DIR="$folder/$host/cache" timeout 600 "$@"
}

clean() {
    for host in "${hosts[@]}"; do
        on "$host" mesh shutdown "at-$host" || true
        on "$host" mesh node stop || true
    done
    wait
    for space in $(ip netns list | awk -v name="$name-" 'index($1, name) == 1 {print $1}'); do
        # One that ends may have started another.
        while [ -n "$(ip netns pids "$space")" ]; do
            for process in $(ip netns pids "$space"); do kill -9 "$process" || true; done
            sleep 0.1
        done
        ip netns del "$space" || true
    done
} >"$folder.log" 2>&1
trap 'clean; [ -n "${KEEP:-}" ] || rm -rf "$folder" "$folder.log"' EXIT

space() {
    ip netns add "$name-$1"
    ip -n "$name-$1" link set lo up
}

number=0
# A device of namespace $1, on the internet.
public() {
    number=$((number + 1))
    ip link add eth0 netns "$name-$1" type veth peer name "p$number" netns "$name-internet"
    ip -n "$name-internet" link set "p$number" master br0 up
    ip -n "$name-$1" address add "203.0.113.$number/24" dev eth0
    ip -n "$name-$1" link set eth0 up
}

# A host behind a router of its own, which lets nobody in. $2: how it translates.
routed() {
    space "$1-router"
    public "$1-router"
    ip link add eth0 netns "$name-$1" type veth peer name lan netns "$name-$1-router"
    ip -n "$name-$1-router" address add 192.168.1.1/24 dev lan
    ip -n "$name-$1-router" link set lan up
    # Every such network has the same addresses, as at home.
    ip -n "$name-$1" address add 192.168.1.2/24 dev eth0
    ip -n "$name-$1" link set eth0 up
    ip -n "$name-$1" route add default via 192.168.1.1
    ip netns exec "$name-$1-router" sysctl -qw net.ipv4.ip_forward=1
    ip netns exec "$name-$1-router" nft -f - <<RULES
table ip router {
    chain out { type nat hook postrouting priority srcnat; oifname eth0 masquerade $2; }
    chain through {
        type filter hook forward priority filter; policy drop;
        iifname lan accept
        ct state established,related accept
    }
    chain in {
        type filter hook input priority filter; policy accept;
        iifname eth0 ct state new drop
    }
}
RULES
}

make() {
    space "$1"
    case $1 in
        root | public-*) public "$1" ;;
        keeps-*) routed "$1" "" ;;
        changes-*) routed "$1" "fully-random" ;;
        firewall-*)
            public "$1"
            ip netns exec "$name-$1" nft -f - <<RULES
table ip host {
    chain in { type filter hook input priority filter; policy accept; iifname eth0 ct state new drop; }
}
RULES
            ;;
    esac
}

# Makes the hosts, and has all join the first.
build() {
    space internet
    ip -n "$name-internet" link add br0 type bridge
    ip -n "$name-internet" link set br0 up
    for host in "${hosts[@]}"; do make "$host"; done
    local code
    code=$(on root mesh invite --may-run '*' --hosts 64 | tail -n 1)
    for host in "${hosts[@]:1}"; do on "$host" mesh join --host "$host" "$code" >"$folder/$host.join" </dev/null; done
}

# Serves a folder of its own on host $1, as at-$1.
serve() {
    mkdir -p "$folder/www-$1"
    echo "from $1" >"$folder/www-$1/index.html"
    on "$1" mesh-launch --name "at-$1" --serve 8080 --accept client -- \
        python3 -m http.server 8080 -d "$folder/www-$1" >"$folder/$1.out" 2>&1 &
    until on "$1" mesh status "at-$1" >/dev/null 2>&1; do sleep 0.1; done
}
