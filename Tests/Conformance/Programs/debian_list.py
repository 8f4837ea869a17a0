"""Further programs of Debian, by their kinds."""

from program import CERTIFICATE, CLUSTER, PAGE, POSTGRES, WEB, Program, served, write

GET = "curl -sS http://server.mesh:8000/"
GIT = ("git init -q -b main shop; cd shop; echo hello >file; git add file\n"
       "git -c user.name=ann -c user.email=ann@shop.example commit -qm first; cd ..\n")

DEBIAN = [
    served("python3 -m http.server", "web", "python3 -m http.server -d www", GET, "hello", PAGE),
    served("php -S", "web", "php -S 127.0.0.1:8000 -t www", GET, "hello", PAGE),
    served("webrick", "web", "ruby -run -e httpd www -p 8000", GET, "hello", PAGE),
    served("gunicorn", "web", "gunicorn -w 2 shop:app", GET, "hello",
           write("shop.py", "def app(environment, start):\n    start('200 OK', [])\n    return [b'hello']")),
    served("node", "web", "node server.js", GET, "hello",
           write("server.js", "require('http').createServer((_, answer) => answer.end('hello')).listen(8000)")),
    served("docker-registry", "files", "docker-registry serve registry.yml", "curl -sS http://server.mesh:5000/v2/_catalog",
           "repositories", write("registry.yml", "version: 0.1\nstorage: {inmemory: {}}\nhttp: {addr: ':5000'}")),
    Program("pgbouncer", "proxy", "psql -h server.mesh -p 6432 -U postgres -Atc 'SELECT 6 * 7'", "42",
            {"db": f"{POSTGRES}/postgres -D data -h '*'", "server": "pgbouncer -u postgres pgbouncer.ini"},
            CLUSTER + write("pgbouncer.ini", "[databases]\npostgres = host=db.mesh user=postgres\n"
                            "[pgbouncer]\nlisten_addr = *\nauth_type = any\nserver_login_retry = 1")),
    Program("stunnel", "proxy", "curl -sS --cacert cert.pem https://server.mesh:8443/", "hello",
            {"web": WEB, "server": "stunnel4 stunnel.conf"}, PAGE + CERTIFICATE + write(
                "stunnel.conf", "foreground = yes\n[web]\naccept = 8443\nconnect = web.mesh:8000\ncert = cert.pem\nkey = key.pem")),
    served("openssl s_server", "web", "openssl s_server -cert cert.pem -key key.pem -WWW",
           "curl -sS --cacert cert.pem https://server.mesh:4433/www/index.html", "hello", PAGE + CERTIFICATE),
    served("beanstalkd", "messages", "beanstalkd", r"printf 'list-tubes\r\nquit\r\n' | nc server.mesh 11300", "default"),
    served("ngircd", "messages", "ngircd -n",
           r"(printf 'NICK ann\r\nUSER ann 0 * :Ann\r\n'; sleep 2; printf 'QUIT\r\n') | nc server.mesh 6667 | grep -o '001 ann :Welcome'",
           "Welcome"),
    served("coap-server", "messages", "coap-server-notls", "coap-client-notls -B 1 coap://server.mesh/.well-known/core", "</time>"),
    served("rsyslogd", "monitoring", "rsyslogd -n -f $PWD/rsyslog.conf -i $PWD/pid", "logger -n server.mesh hello; sort -u messages",
           "hello", write("rsyslog.conf", 'module(load="imudp")\ninput(type="imudp" port="514")\n'
                          'template(name="t" type="string" string="%msg%\\n")\n'
                          'user.* action(type="omfile" file="/tmp/case/messages" template="t")')),
    served("iperf3", "monitoring", "iperf3 -s", "iperf3 -c server.mesh -u -n 16K -l 1000 | grep -o '(0%) *receiver'", "receiver"),
    served("rsync --daemon", "files", "rsync --daemon --no-detach --config rsyncd.conf",
           "rsync -r rsync://server.mesh/www copy && cat copy/index.html", "hello",
           PAGE + write("rsyncd.conf", "[www]\npath = /tmp/case/www")),
    served("git daemon", "files", "git daemon --export-all --base-path=.",
           "git clone -q git://server.mesh/shop copy && cat copy/file", "hello", GIT),
    served("svnserve", "files", "svnserve -d --foreground -r shop", "svn info --show-item kind svn://server.mesh/", "dir",
           "svnadmin create shop"),
    served("in.tftpd", "files", "in.tftpd --foreground --secure www", "timeout 2 tftp server.mesh -c get index.html && cat index.html",
           "hello", PAGE, apart=True),
    served("nbdkit", "files", "nbdkit -f memory 1M", "nbdinfo --size nbd://server.mesh", "1048576"),
    Program("supervisord", "processes", "$L supervisord -n -c supervisord.conf >log 2>&1 &\n"
            "until supervisorctl -c supervisord.conf status 2>&1 | grep -o 'job *RUNNING'; do sleep 0.5; done; kill $!; wait $!",
            "RUNNING", prepare=write("supervisord.conf", """[supervisord]\n[unix_http_server]\nfile=/tmp/case/socket
[rpcinterface:supervisor]\nsupervisor.rpcinterface_factory=supervisor.rpcinterface:make_main_rpcinterface
[supervisorctl]\nserverurl=unix:///tmp/case/socket\n[program:job]\ncommand=sleep 100\nstartsecs=0""")),
    Program("screen", "terminal", "screen -D -m sh -c 'test -t 0 && echo terminal >seen'; cat seen", "terminal"),
    Program("expect", "terminal", "expect -c 'spawn -noecho sh -c {read word; echo got $word}; send hello\\r; expect eof'", "got hello"),
    Program("make -j", "build", "make -s -j2", "hello",
            prepare=write("hello.c", '#include <stdio.h>\nint main(void) { puts("hello"); }') + write("Makefile", "all: hello\n\t./hello")),
    Program("git", "build", "git -C shop grep hello", "file:hello", prepare=GIT),
    Program("sqlite3", "database", "sqlite3 shop.db 'PRAGMA journal_mode=wal; CREATE TABLE t(a); INSERT INTO t VALUES(42); SELECT * FROM t'",
            "42"),
    Program("tar, with owners", "files", "tar -xpf www.tar -C copy && stat -c '%u %a' copy/www/index.html", "33 4755",
            prepare=PAGE + "mkdir copy; chown 33 www/index.html; chmod 4755 www/index.html; tar -cf www.tar www"),
    Program("inotifywait", "files", "(while :; do touch www/new; sleep 0.1; done) >/dev/null 2>&1 & $L inotifywait -q -e attrib www",
            "ATTRIB new", prepare=PAGE),
    Program("su", "login", "su -s /bin/sh -c 'id -un' nobody", "nobody"),
    Program("timeout", "processes", "timeout -s INT 0.2 sleep 10; echo $?", "124"),
]
