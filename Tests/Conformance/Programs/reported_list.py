"""Situations from the bug trackers of container engines, sandboxes and meshes."""

from program import CERTIFICATE, CLUSTER, PAGE, POSTGRES, WEB, Program, served, small, write

SESSION = "install -d -m 700 /run/user/0; echo XDG_RUNTIME_DIR=/run/user/0 >environment; export XDG_RUNTIME_DIR=/run/user/0\n"


def etcd(name):
    return (f"etcd --name {name} --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls http://{name}.mesh:2380 "
            f"--listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://{name}.mesh:2379 "
            "--initial-cluster a=http://a.mesh:2380,b=http://b.mesh:2380")


def galera(name, more):
    return (f"mariadbd --no-defaults --user=mysql --datadir=$PWD/{name} --socket=$PWD/{name}/socket --skip-grant-tables "
            "--innodb-log-file-size=4M --binlog-format=row --wsrep-on --wsrep-provider=/usr/lib/galera/libgalera_smm.so "
            f"--wsrep-provider-options=gcache.size=4M --wsrep-node-address={name}.mesh {more}")


def openvpn(peer):
    return f"openvpn --dev null --port 1194 --remote {peer}.mesh --ping 1 --log {peer}.log"


REPORTED = [
    Program("alertmanager, two", "cluster", "curl -sS http://b.mesh:9093/metrics | grep '^alertmanager_cluster_members '",
            "members 2", {"a": "prometheus-alertmanager --storage.path=a",
                          "b": "prometheus-alertmanager --storage.path=b --cluster.peer=a.mesh:9094 "
                               "--cluster.reconnect-interval=1s"}, apart=True),
    Program("etcd, two", "cluster", "export ETCDCTL_API=3; etcdctl --endpoints a.mesh:2379 put greeting hello && "
            "etcdctl --endpoints b.mesh:2379 get greeting", "hello", {"a": etcd("a"), "b": etcd("b")}, apart=True),
    Program("redis, replica", "cluster", "redis-cli -h a.mesh set greeting hello && redis-cli -h b.mesh get greeting", "hello",
            {"a": "redis-server --protected-mode no --repl-diskless-sync-delay 0",
             "b": "redis-server --protected-mode no --dbfilename b.rdb --replicaof a.mesh 6379"}, apart=True),
    Program("galera", "cluster", "mariadb -h b.mesh -Ne \"SHOW STATUS LIKE 'wsrep_cluster_size'\"", "size\t2",
            {"a": galera("a", "--wsrep-cluster-address=gcomm://"),
             "b": "sh -c \"sleep 6; exec " + galera("b", "--wsrep-cluster-address=gcomm://a.mesh") + '"'},
            "cp -a /var/lib/mysql a; install -d -o mysql b", apart=True),
    served("postgresql, pg_basebackup", "cluster", f"{POSTGRES}/postgres -D data -h '*'",
           "rm -rf copy; pg_basebackup -h server.mesh -U postgres -c fast -N -D copy && cat copy/PG_VERSION", "15", CLUSTER),
    # The second one refuses: on the host by the first one's process id, behind mesh by its shared memory.
    Program("postgresql, twice on one directory", "database",
            f"$L {POSTGRES}/postgres -D data >log 2>&1 & until grep -q 'ready to accept' log; do sleep 0.1; done\n"
            f"$L {POSTGRES}/postgres -D data -p 5433 2>second; echo $?; grep -o FATAL second; kill $!; wait $!", "1\nFATAL",
            prepare=CLUSTER + ": >log"),
    Program("mpirun", "cluster", "mpirun --allow-run-as-root --oversubscribe -np 3 echo hello", "hello\nhello\nhello"),
    Program("serf", "cluster", "serf members -rpc-addr b.mesh:7373 | awk '{print $1, $3}' | sort", "a alive\nb alive",
            {"a": "serf agent -node a",
             "b": "serf agent -node b -rpc-addr 0.0.0.0:7373 -retry-join a.mesh -retry-interval 1s"}, apart=True),
    served("pyzmq, a port that it names", "ports", small("zmq-server"), small("zmq-client"), "10 of 10", apart=True),
    Program("java, a private address", "addresses", "java Private.java", "true", prepare=write("Private.java", """
        class Private { public static void main(String[] words) throws Exception {
            System.out.println(java.net.NetworkInterface.networkInterfaces().flatMap(one -> one.inetAddresses())
                .anyMatch(address -> address.isSiteLocalAddress())); } }""")),
    served("curl --interface eth0", "addresses", WEB, "curl -sS --interface eth0 http://server.mesh:8000/", "hello", PAGE,
           apart=True),
    served("zeroconf", "addresses", small("zeroconf-server"), small("zeroconf-client"), "printer", apart=True,
           reason="mDNS needs `--lan discover`, as `mesh why` says"),
    served("nc -l", "ports", "sh -c 'sleep 7; nc -l -p 7600 >got; exec sleep infinity'",
           "echo backup | nc -N -w 3 server.mesh 7600 && sleep 0.2 && cat got", "backup", apart=True),
    Program("openvpn, equal ports", "ports", "cat a.log b.log | grep -c 'Peer Connection Initiated'", "2",
            {"a": openvpn("b"), "b": openvpn("a")}, apart=True),
    Program("openvpn, TUN device", "rights", "openvpn --mktun --dev tun7 | grep -o 'state set to: ON'", "ON",
            reason="a workload can't add devices to its network"),
    served("aiortc", "ports", small("webrtc", "answer"), small("webrtc", "offer"), "hello", apart=True),
    served("coturn", "ports", "turnserver -n --no-auth --no-tls --no-dtls --no-cli -m 1 -l stdout",
           "turnutils_uclient -y -n 3 -c server.mesh | grep -o 'Total lost packets [0-9]*'", "packets 0", apart=True),
    served("sipp", "ports", "sipp -sn uas -p 5060 -nostdin",
           "sipp -sn uac -p 5060 -m 5 -timeout 5 -nostdin server.mesh | awk '/Successful call/ {print $NF == \"\" ? $(NF-1) : $NF}' "
           "| tail -1", "5", apart=True),
    Program("caddy, private_ranges", "addresses", "curl -sS -H 'X-Forwarded-For: 10.1.2.3' http://server.mesh:8080/ | cut -d, -f1",
            "10.1.2.3", {"pebble": "pebble -config pebble.json", "server": "caddy run"},
            CERTIFICATE + write("pebble.json", '{"pebble": {"listenAddress": "0.0.0.0:14000", "certificate": "cert.pem", '
                                '"privateKey": "key.pem"}}')
            + write("Caddyfile", "{\n auto_https off\n acme_ca https://pebble.mesh:14000/dir\n}\n"
                    ":8080 {\n reverse_proxy 127.0.0.1:8081 {\n  trusted_proxies private_ranges\n }\n}\n"
                    ':8081 {\n respond "{header.X-Forwarded-For}"\n}'), apart=True),
    served("python, MPTCP listener", "ports", small("mptcp"), "nc -w 2 server.mesh 7000 </dev/null", "hello"),
    Program("socat, one source port", "ports", "for to in a b; do socat -u TCP:$to.mesh:7000,sourceport=7001,reuseaddr -; done",
            "7001\n7001", {name: "socat TCP-LISTEN:7000,fork,reuseaddr SYSTEM:'echo $SOCAT_PEERPORT'" for name in "ab"}, apart=True),
    Program("socat, listens and dials by one port", "ports", "cat seen", "7000",
            {"a": "socat TCP-LISTEN:7000,fork,reuseport SYSTEM:'echo $SOCAT_PEERPORT >seen'",
             "b": small("both-ways")}, apart=True),
    served("python, many short connections", "ports", small("sink"), small("short"), "400 connections",
           "sysctl -qw net.ipv4.ip_local_port_range='40000 40199' net.ipv4.tcp_tw_reuse=1"),
    Program("sysctl", "addresses", "sysctl net.core.somaxconn net.ipv4.tcp_keepalive_time", "somaxconn = 999",
            prepare="sysctl -qw net.core.somaxconn=999 net.ipv4.tcp_keepalive_time=77"),
    served("ping", "addresses", WEB, "for to in server absent; do ping -c 1 -W 1 $to.mesh >/dev/null 2>&1 && echo $to; done; echo .",
           "server\n.", PAGE, apart=True),
    Program("nginx, the host's resolver", "names", "curl -sS http://server.mesh:8080/", "hello",
            {"web": WEB, "server": "nginx -c $PWD/nginx.conf"},
            PAGE + "echo nameserver 127.0.0.53 >/etc/resolv.conf; dnsmasq -R -z -a 127.0.0.53\n" + write("nginx.conf", """
                daemon off; events {} http { server { listen 8080; resolver 127.0.0.53 ipv6=off;
                    location / { set $to web.mesh; proxy_pass http://$to:8000; } } }"""),
            options="--serve 8000 --serve 8080"),
    served("python, calls its own name", "addresses", small("own-name"), "curl -sS http://server.mesh:8000/ && cat own",
           "hellohello"),
    Program("killall", "processes", "$L sh -c 'trap \"echo ended; exit 3\" TERM; : >ready; while :; do sleep 0.1; done' &\n"
            "until [ -e ready ]; do sleep 0.1; done; if [ \"$L\" ]; then killall mesh-launch; else kill $!; fi; wait $!", "ended"),
    Program("cron", "processes", "$L cron -f & until [ -s ran ]; do sleep 0.1; done; cat ran; kill $!; wait $!", "hello",
            prepare='echo "@reboot root echo hello >$PWD/ran" >/etc/cron.d/once'),
    Program("node, its heap", "runtime", "node -p 'v8.getHeapStatistics().heap_size_limit > 0 && os.totalmem() + \" bytes\"'", "bytes"),
    Program("python, mlock of 64 MB", "rights", small("lock"), "locked",
            reason="the limit of locked memory can only be raised by a root with CAP_SYS_RESOURCE"),
    Program("python, shared memory", "processes", small("share"), "done"),
    Program("python, a libsodium of its own", "runtime", "LD_LIBRARY_PATH=$PWD $L " + small("sodium"), "42",
            prepare="echo 'int answer(void) { return 42; }' | gcc -shared -xc -Wl,-soname,libsodium.so.23 -o libsodium.so.23 -"),
    Program("gdb", "debugger", "gdb -q -batch -ex run /bin/true 2>&1 | grep -o 'exited normally'", "exited normally"),
    Program("strace", "debugger", "strace -qq -e trace=exit_group false", "exit_group(1)"),
    Program("xdpyinfo", "desktop", "xdpyinfo -display :7 | grep dimensions", "640x480",
            prepare="Xvfb :7 -screen 0 640x480x8 -extension GLX -noreset & until xdpyinfo -display :7; do sleep 0.2; done"),
    Program("bwrap", "rights", "bwrap --unshare-user --unshare-net --uid 7 --ro-bind / / id -u", "7"),
    Program("squashfuse", "files", "sh -c 'squashfuse image mounted && cat mounted/index.html && umount mounted'", "hello",
            prepare=PAGE + "mkdir mounted; mksquashfs www image -quiet"),
    Program("gpg, the session's agent", "rights", "echo hello | $L gpg --batch --pinentry-mode error --clearsign | tail -1", "END PGP",
            prepare=SESSION + """rm -rf ~/.gnupg; install -d -m 700 ~/.gnupg
                gpg --batch --pinentry-mode loopback --passphrase secret --quick-gen-key ann ed25519
                echo | gpg --batch --pinentry-mode loopback --passphrase secret --clearsign"""),
    Program("ssh-add, the session's agent", "rights", "ssh-add -l | cut -d' ' -f3-", "ann (ED25519)",
            prepare=SESSION + """export SSH_AUTH_SOCK=/run/user/0/agent; echo SSH_AUTH_SOCK=$SSH_AUTH_SOCK >>environment
                ssh-agent -a $SSH_AUTH_SOCK; ssh-keygen -qt ed25519 -N '' -C ann -f key; ssh-add key"""),
    Program("ssh-agent, with a command", "processes", "ssh-agent echo hello", "hello"),
]
