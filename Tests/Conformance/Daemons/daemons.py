"""The daemons: what each needs beside its unit, and how it is asked."""

from dataclasses import dataclass

# Callers of the mesh, as a program sees them.
CALLERS = "10.198.0.0/15"


@dataclass
class Daemon:
    name: str
    packages: str
    # In the client's workload: a shell's command.
    ask: str
    # A part of the answer.
    answer: str
    unit: str = ""
    # Lines of [X-Mesh].
    mesh: str = ""
    # What the daemon's own config needs, in words, and the shell's commands for it.
    own: str = ""
    prepare: str = ""
    # Once it runs: the shell's commands for it on the host.
    ready: str = ""
    beside: tuple = ()

    def __post_init__(self):
        self.unit = self.unit or f"{self.name}.service"

    @property
    def workload(self):
        return "".join(letter if letter.isalnum() else "-" for letter in self.unit.removesuffix(".service"))


def python(question, name):
    return f"python3 /opt/mesh/tests/questions.py {question} {name}.mesh"


USER = "id ann >/dev/null 2>&1 || { useradd -m -d /srv/ann -s /bin/bash ann && echo ann:secret | chpasswd; }"

DAEMONS = [
    Daemon("nginx", "nginx-light", "curl -sSi http://nginx.mesh/", "Server: nginx"),
    Daemon("apache2", "apache2", "curl -sSi http://apache2.mesh/", "Server: Apache"),
    Daemon("lighttpd", "lighttpd", "curl -sSi http://lighttpd.mesh/", "Server: lighttpd"),
    Daemon("haproxy", "haproxy", "curl -sS http://haproxy.mesh/", "from haproxy", own="a frontend",
           prepare="""printf 'frontend web\\n bind :80\\n http-request return status 200 content-type text/plain string "%s"\\n' \
               "from haproxy" >>/etc/haproxy/haproxy.cfg"""),
    Daemon("squid", "squid", "curl -sSi -x http://squid.mesh:3128 http://nginx.mesh/", "Server: nginx", mesh="calls=nginx",
           own="http_access", beside=("nginx",),
           prepare=f"printf 'acl mesh src {CALLERS}\\nhttp_access allow mesh\\n' >/etc/squid/conf.d/mesh.conf"),
    Daemon("tinyproxy", "tinyproxy", "curl -sSi -x http://tinyproxy.mesh:8888 http://nginx.mesh/", "Server: nginx",
           mesh="calls=nginx", own="Allow", beside=("nginx",),
           prepare=f"echo 'Allow {CALLERS}' >>/etc/tinyproxy/tinyproxy.conf"),
    Daemon("postgresql", "postgresql", "PGPASSWORD=secret psql -h postgresql-15-main.mesh -U ann postgres -Atc "
           "\"SELECT 'from ' || split_part(version(), ' ', 1)\"", "from PostgreSQL", unit="postgresql@15-main.service",
           own="pg_hba.conf",
           prepare=f"echo 'host all all {CALLERS} scram-sha-256' >>/etc/postgresql/15/main/pg_hba.conf",
           ready="""su postgres -c "psql -qc \\"DROP ROLE IF EXISTS ann\\" -c \\"CREATE ROLE ann LOGIN PASSWORD 'secret'\\"" """),
    # By its unix socket it wants to know who is root, and has nobody else yet.
    Daemon("mariadb", "mariadb-server", "mariadb -h mariadb.mesh -u ann -psecret -Ne 'SELECT version()'", "MariaDB",
           mesh="user=root",
           ready="mariadb -e \"CREATE OR REPLACE USER ann@'%' IDENTIFIED BY 'secret'\""),
    Daemon("redis-server", "redis-server", "redis-cli -h redis-server.mesh set greeting hello && "
           "redis-cli -h redis-server.mesh get greeting", "hello", own="protected-mode",
           prepare="sed -i 's/^protected-mode yes/protected-mode no/' /etc/redis/redis.conf"),
    Daemon("memcached", "memcached", python("memcached", "memcached"), "hello"),
    Daemon("mosquitto", "mosquitto", "mosquitto_pub -h mosquitto.mesh -t greeting -m hello -r && "
           "mosquitto_sub -h mosquitto.mesh -t greeting -C 1 -W 5", "hello"),
    Daemon("rabbitmq-server", "rabbitmq-server", python("amqp", "rabbitmq-server"), "hello", own="loopback_users",
           prepare="echo 'loopback_users = none' >>/etc/rabbitmq/rabbitmq.conf"),
    Daemon("nats-server", "nats-server", python("nats", "nats-server"), "hello"),
    Daemon("etcd", "etcd-server", "export ETCDCTL_API=3; etcdctl --endpoints http://etcd.mesh:2379 put greeting hello && "
           "etcdctl --endpoints http://etcd.mesh:2379 get greeting", "hello"),
    Daemon("prometheus", "prometheus", "curl -sS 'http://prometheus.mesh:9090/api/v1/query?query=40%2B2'", '"42"'),
    Daemon("prometheus-node-exporter", "prometheus-node-exporter",
           "curl -sS http://prometheus-node-exporter.mesh:9100/metrics", "node_memory_MemTotal_bytes"),
    Daemon("influxdb", "influxdb", "curl -sS http://influxdb.mesh:8086/query --data-urlencode 'q=CREATE DATABASE a' && "
           "curl -sS 'http://influxdb.mesh:8086/write?db=a' --data-binary 'greeting value=42' && "
           "curl -sS 'http://influxdb.mesh:8086/query?db=a' --data-urlencode 'q=SELECT value FROM greeting'", "42]"),
    Daemon("dnsmasq", "dnsmasq", "dig +short +tries=1 +time=2 @dnsmasq.mesh printer.home", "192.0.2.1",
           prepare="echo address=/printer.home/192.0.2.1 >/etc/dnsmasq.d/printer.conf"),
    Daemon("named", "bind9", "dig +short +tries=1 +time=2 @named.mesh localhost", "127.0.0.1"),
    Daemon("unbound", "unbound", "dig +short +tries=1 +time=2 @unbound.mesh printer.home", "192.0.2.1",
           own="access-control", prepare=f"""printf 'server:\\n access-control: {CALLERS} allow\\n local-data: "%s"\\n' \
               "printer.home. A 192.0.2.1" >/etc/unbound/unbound.conf.d/mesh.conf"""),
    Daemon("ssh", "openssh-server", "ssh -i /tmp/key -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null "
           "ann@ssh.mesh 'echo hello from $(id -un)'", "hello from ann",
           prepare=f"""{USER}; rm -f /tmp/key; ssh-keygen -qN '' -f /tmp/key; install -d -o ann -m 700 /srv/ann/.ssh
               install -o ann -m 600 /tmp/key.pub /srv/ann/.ssh/authorized_keys"""),
    # It opens a port for each transfer, and closes that behind its client.
    Daemon("vsftpd", "vsftpd", python("ftp", "vsftpd"), "greeting.txt has 6 bytes",
           prepare=f"{USER}; echo hello >/srv/ann/greeting.txt"),
    Daemon("exim4", "exim4-daemon-light", python("smtp", "exim4"), "250"),
    Daemon("dovecot", "dovecot-imapd", python("imap", "dovecot"), "INBOX", prepare=USER),
    Daemon("slapd", "slapd", "ldapsearch -xLLL -H ldap://slapd.mesh -b '' -s base namingContexts", "namingContexts: dc="),
    Daemon("snmpd", "snmpd", "snmpget -v2c -c public -Ovq snmpd.mesh .1.3.6.1.2.1.1.5.0", "box"),
    Daemon("smbd", "samba", "smbclient -NL //smbd.mesh", "IPC$"),
    Daemon("icecast2", "icecast2", "curl -sS http://icecast2.mesh:8000/status-json.xsl", "icestats"),
    Daemon("transmission-daemon", "transmission-daemon", python("transmission", "transmission-daemon"), "session-count",
           own="rpc-whitelist, rpc-host-whitelist",
           prepare="""sed -i 's/"rpc-whitelist": .*/"rpc-whitelist": "10.198.*.*,10.199.*.*", "rpc-host-whitelist": "*.mesh",/' \
               /etc/transmission-daemon/settings.json"""),
    Daemon("php-fpm", "php-fpm", python("fastcgi", "php8-2-fpm"), "hello from PHP", unit="php8.2-fpm.service",
           own="listen = 9000", prepare="""sed -i 's/^listen = .*/listen = 9000/' /etc/php/8.2/fpm/pool.d/www.conf
               echo '<?php echo "hello from PHP";' >/srv/greeting.php"""),
]

# Of the packages that `make test-all` needs anyway.
BRIEF = ["nginx", "redis-server", "memcached", "mosquitto", "postgresql"]
