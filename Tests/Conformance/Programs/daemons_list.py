"""The thirty daemons of Tests/Conformance/Daemons, here by their commands for the foreground and with their packages' configs."""

from program import CERTIFICATE, CLUSTER, PAGE, POSTGRES, USER, WEB, Program, question, served, write

HEAD = "curl -sSi http://server.mesh/ | grep -E '^(HTTP|Server)'"
DIG = "dig +short +tries=1 +time=1 @server.mesh"


def proxy(name, command, port, prepare):
    return Program(name, "proxy", f"curl -sS -x http://server.mesh:{port} http://web.mesh:8000/", "hello",
                   {"web": WEB, "server": command}, PAGE + prepare)


DAEMONS = [
    served("nginx", "web", "nginx -g 'daemon off;'", HEAD, "Server: nginx"),
    served("apache2", "web", "apache2 -DFOREGROUND", HEAD, "Server: Apache",
           "mkdir -p /run/apache2; (. /etc/apache2/envvars; env | grep ^APACHE) >environment"),
    served("lighttpd", "web", "lighttpd -D -f /etc/lighttpd/lighttpd.conf", HEAD, "Server: lighttpd"),
    served("haproxy", "proxy", "haproxy -db -f haproxy.cfg", "curl -sS http://server.mesh/", "hello",
           write("haproxy.cfg", "frontend web\n mode http\n bind :80\n"
                 " http-request return status 200 content-type text/plain string hello")),
    proxy("squid", "squid --foreground", 3128,
          write("/etc/squid/conf.d/all.conf", "http_access allow all\nshutdown_lifetime 0 seconds\npinger_enable off")),
    proxy("tinyproxy", "tinyproxy -d", 8888, "sed -i '/^Allow /d' /etc/tinyproxy/tinyproxy.conf"),
    served("postgresql", "database", f"{POSTGRES}/postgres -D data -h '*'",
           "psql -h server.mesh -U postgres -Atc 'SELECT 6 * 7'", "42", CLUSTER),
    served("mariadb", "database", "mariadbd --user=mysql --init-file=$PWD/users.sql",
           "mariadb -h server.mesh -u ann -psecret -Ne 'SELECT 6 * 7'", "42",
           "install -d -o mysql /run/mysqld\n" + write("users.sql", "CREATE USER ann IDENTIFIED BY 'secret';")),
    served("redis-server", "database", "redis-server --protected-mode no",
           "redis-cli -h server.mesh set greeting hello && redis-cli -h server.mesh get greeting", "hello"),
    served("memcached", "database", "memcached -u memcache", question("memcached"), "hello"),
    served("mosquitto", "messages", "mosquitto",
           "mosquitto_pub -h server.mesh -t greeting -m hello -r && mosquitto_sub -h server.mesh -t greeting -C 1 -W 5",
           "hello"),
    served("rabbitmq-server", "messages",
           "setpriv --reuid rabbitmq --regid rabbitmq --init-groups --reset-env /usr/lib/rabbitmq/bin/rabbitmq-server",
           question("amqp"), "hello", "echo 'loopback_users = none' >>/etc/rabbitmq/rabbitmq.conf"),
    served("nats-server", "messages", "nats-server", question("nats") + " | grep -v ^INFO", "MSG greeting 1 5"),
    served("etcd", "database", "etcd",
           "export ETCDCTL_API=3 ETCDCTL_ENDPOINTS=server.mesh:2379; etcdctl put greeting hello && etcdctl get greeting",
           "hello"),
    served("prometheus", "monitoring", "prometheus --storage.tsdb.path=data",
           "promtool query instant --time 1 http://server.mesh:9090 '6 * 7'", "42"),
    served("prometheus-node-exporter", "monitoring", "prometheus-node-exporter",
           "curl -sS http://server.mesh:9100/metrics | grep ^node_memory_MemTotal_bytes", "MemTotal"),
    served("influxdb", "database", "influxd",
           "curl -sS http://server.mesh:8086/query --data-urlencode 'q=CREATE DATABASE a' && "
           "curl -sS 'http://server.mesh:8086/write?db=a' --data-binary 'greeting value=42 1' && "
           "curl -sS 'http://server.mesh:8086/query?db=a' --data-urlencode 'q=SELECT value FROM greeting'", "42]"),
    served("dnsmasq", "names", "dnsmasq --keep-in-foreground --address=/printer.home/10.1.2.3", f"{DIG} printer.home",
           "10.1.2.3", apart=True),
    served("named", "names", "named -f -u bind", f"{DIG} localhost", "127.0.0.1", apart=True),
    served("unbound", "names", "unbound -d -c unbound.conf", f"{DIG} printer.home", "10.1.2.3",
           write("unbound.conf", 'server:\n interface: 0.0.0.0\n access-control: 0.0.0.0/0 allow\n'
                 ' local-data: "printer.home. A 10.1.2.3"'), apart=True),
    served("sshd", "login", "/usr/sbin/sshd -D",
           "ssh -qi key -o StrictHostKeyChecking=no ann@server.mesh 'echo hello from $(id -un)'", "hello from ann",
           USER + "mkdir -p /run/sshd; ssh-keygen -qt ed25519 -N '' -f key; install -d -o ann -m 700 /srv/ann/.ssh\n"
           "install -o ann -m 600 key.pub /srv/ann/.ssh/authorized_keys"),
    served("vsftpd", "files", "vsftpd", question("ftp"), "has 6 bytes",
           USER + "mkdir -p /run/vsftpd/empty; echo hello >/srv/ann/greeting.txt"),
    served("exim4", "mail", "exim4 -bdf", question("smtp") + " | cut -d= -f1", "250"),
    served("dovecot", "mail", "dovecot -F", question("imap"), "INBOX",
           USER + CERTIFICATE + "cd /etc/dovecot/private; ln -sf /tmp/case/cert.pem dovecot.pem; ln -sf /tmp/case/key.pem dovecot.key"),
    served("slapd", "names", "slapd -d 0 -u openldap -F /etc/ldap/slapd.d",
           "ldapsearch -xLLL -H ldap://server.mesh -b '' -s base namingContexts", "namingContexts: dc=",
           "install -d -o openldap /run/slapd"),
    served("snmpd", "monitoring", "snmpd -f", "snmpget -v2c -c public -t 1 -r 0 -Ovq server.mesh .1.3.6.1.2.1.1.5.0 2>/dev/null",
           "box", options="--serve 161/udp"),
    served("smbd", "files", "smbd --foreground --no-process-group", "smbclient -NL //server.mesh", "IPC$",
           "mkdir -p /run/samba"),
    served("icecast2", "media", "setpriv --reuid icecast2 --regid icecast --init-groups icecast2 -c /etc/icecast2/icecast.xml",
           "curl -sS http://server.mesh:8000/status-json.xsl | grep -o 'Icecast [0-9.]*'", "Icecast 2"),
    served("transmission-daemon", "files", "transmission-daemon -f -M -O -g .", "transmission-remote server.mesh -l", "Sum:",
           write("settings.json", '{"rpc-whitelist-enabled": false, "rpc-host-whitelist": "*.mesh"}')),
    served("php-fpm", "web", "php-fpm8.2 --nodaemonize", question("fastcgi") + " | grep -ao 'hello from PHP'", "hello",
           "mkdir -p /run/php; sed -i 's/^listen = .*/listen = 9000/' /etc/php/8.2/fpm/pool.d/www.conf\n"
           + write("/srv/greeting.php", '<?php echo "hello from PHP";')),
]
