"""The command of the services: an unchanged program, and a client that writes numbered rows to it.

    programs.py run PROGRAM      writes rows until it is killed, and records each acknowledgement in /share/acks
    programs.py check PROGRAM    runs the program's integrity check, and prints the names of its rows. It then removes
                                 the rows that its input names

A row's name is RUN-NUMBER, where RUN is drawn at each start. The name determines the content.
"""

import contextlib
import json
import os
import pwd
import random
import subprocess
import sys
import time
from collections.abc import Iterable
from pathlib import Path

DATA = Path("/data")
TABLE = "create table if not exists t (name varchar(32) primary key, content text)"


def content(name: str) -> str:
    """Most rows are short, and some span several pages."""
    draw = random.Random(name)
    return draw.randbytes(draw.choice((20, 100, 100, 500, 6000))).hex()


def execute(*words: str, text: str = "") -> str:
    done = subprocess.run(words, input=text, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise RuntimeError(f"exit code {done.returncode} of {' '.join(words)}: {done.stdout}{done.stderr}")
    return done.stdout


def require(what: str, is_true: bool) -> None:
    if not is_true:
        raise RuntimeError(what)


def deletion(names: list[str]) -> str:
    return f"delete from t where name in ({', '.join(map(repr, names))});"


class Program:
    user = "app"
    # The mean time between two rows.
    pause = 0.12

    def server(self) -> list[str]:
        """Prepares the first start, and returns the server's command. A library has none."""
        return []

    def connect(self) -> None:
        """Waits until the program can take rows."""

    def write(self, name: str) -> None:
        """Returns when the program has acknowledged the row."""
        raise NotImplementedError

    def check(self) -> Iterable[tuple[str, str]]:
        """Raises an error if the integrity check fails, and otherwise returns the names and contents."""
        raise NotImplementedError

    def remove(self, names: list[str]) -> None:
        raise NotImplementedError


class SQLite(Program):
    def __init__(self, mode: str) -> None:
        self.mode = mode

    def open(self) -> None:
        import sqlite3

        self.database = sqlite3.connect(DATA / "rows.db", timeout=100, isolation_level=None)
        self.database.execute("pragma synchronous=FULL")

    def connect(self) -> None:
        self.open()
        self.database.executescript(f"pragma journal_mode={self.mode}; pragma wal_autocheckpoint=100; {TABLE}")

    def write(self, name: str) -> None:
        self.database.execute("insert into t values (?, ?)", (name, content(name)))

    def check(self) -> Iterable[tuple[str, str]]:
        self.open()
        verdict = self.database.execute("pragma integrity_check").fetchall()
        require(f"integrity_check: {verdict}", verdict == [("ok",)])
        return self.database.execute("select name, content from t").fetchall()

    def remove(self, names: list[str]) -> None:
        self.database.execute(deletion(names))


class Maildir(Program):
    def connect(self) -> None:
        import mailbox

        self.box = mailbox.Maildir(DATA / "mail")

    def write(self, name: str) -> None:
        self.box.add(f"Subject: {name}\n\n{content(name)}\n")

    def check(self) -> Iterable[tuple[str, str]]:
        self.connect()
        self.keys = {}
        for key, message in self.box.items():
            self.keys[str(message["Subject"])] = key
            yield str(message["Subject"]), str(message.get_payload()).removesuffix("\n")

    def remove(self, names: list[str]) -> None:
        for name in names:
            self.box.remove(self.keys[name])


class SQLServer(Program):
    """A database that is used through its own command-line client, which prints rows with tabs."""

    client: tuple[str, ...]

    def connect(self) -> None:
        while subprocess.run(self.client, input=f"{TABLE};".encode(), capture_output=True, check=False).returncode:
            time.sleep(0.1)
        self.session = subprocess.Popen(self.client, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def write(self, name: str) -> None:
        assert self.session.stdin and self.session.stdout
        # Both clients exit at the first error.
        print(f"insert into t values ('{name}', '{content(name)}');\nselect 1;", file=self.session.stdin, flush=True)
        require(f"the row {name} was refused", self.session.stdout.readline() == "1\n")

    def rows(self) -> Iterable[tuple[str, str]]:
        for line in execute(*self.client, text="select name, content from t;").splitlines():
            name, _, text = line.partition("\t")
            yield name, text

    def remove(self, names: list[str]) -> None:
        execute(*self.client, text=deletion(names))


class PostgreSQL(SQLServer):
    user = "postgres"

    def __init__(self) -> None:
        self.bin = max(Path("/usr/lib/postgresql").glob("*/bin"))
        self.client = (f"{self.bin}/psql", "-XqAt", "-F\t", "-vON_ERROR_STOP=1", "-h/tmp")

    def server(self) -> list[str]:
        if not (DATA / "pg").exists():
            execute(f"{self.bin}/initdb", "--data-checksums", "--wal-segsize=1", "--no-locale", f"{DATA}/pg")
        settings = ["--shared_buffers=8MB", "--min_wal_size=2MB", "--max_wal_size=4MB", "--listen_addresses="]
        return [f"{self.bin}/postgres", "-D", f"{DATA}/pg", "-k", "/tmp", *settings]

    def check(self) -> Iterable[tuple[str, str]]:
        execute(f"{self.bin}/pg_amcheck", "-h/tmp", "--install-missing", "--heapallindexed", "postgres")
        return self.rows()


class MariaDB(SQLServer):
    user = "mysql"
    login = ("--no-defaults", "--socket=/tmp/socket")
    client = ("mariadb", *login, "--batch", "--unbuffered", "--skip-column-names", "--skip-reconnect", "rows")

    def server(self) -> list[str]:
        words = ["mariadbd", "--no-defaults", f"--datadir={DATA}/my", "--skip-grant-tables"]
        words += ["--innodb-log-file-size=4M", "--innodb-buffer-pool-size=16M"]
        if not (DATA / "my").exists():
            (DATA / "my").mkdir()
            execute(*words, "--bootstrap", text="create database `rows`;\n")
        return [*words, "--socket=/tmp/socket", "--skip-networking"]

    def check(self) -> Iterable[tuple[str, str]]:
        verdict = execute("mariadb-check", *self.login, "--check", "--extended", "rows")
        require(f"mariadb-check: {verdict}", verdict.split() == ["rows.t", "OK"])
        return self.rows()


class Gitea(Program):
    """Every tenth row is a file in a commit, and the others are issues. Git itself syncs neither objects nor refs."""

    user = "git"
    pause = 0.3
    gitea = ("/opt/gitea/gitea", "--work-path", str(DATA), "--config", f"{DATA}/app.ini")
    git = ("git", "-C", f"{DATA}/data/gitea-repositories/owner/rows.git")
    settings = """RUN_USER = git
[server]
HTTP_ADDR = 127.0.0.1
DISABLE_SSH = true
OFFLINE_MODE = true
[database]
DB_TYPE = sqlite3
SQLITE_TIMEOUT = 60000
[security]
INSTALL_LOCK = true
[indexer]
ISSUE_INDEXER_TYPE = db
[cron.update_checker]
ENABLED = false
[log]
LEVEL = warn
"""

    def server(self) -> list[str]:
        if not (DATA / "app.ini").exists():
            (DATA / "app.ini").write_text(self.settings)
            execute(*self.gitea, "migrate")
            account = ("--username", "owner", "--password", "a-test-password", "--email", "owner@example.org")
            execute(*self.gitea, "admin", "user", "create", "--admin", *account)
            token = execute(*self.gitea, "admin", "user", "generate-access-token", "-u", "owner", "--raw")
            (DATA / "token").write_text(token.split()[-1])
        return [*self.gitea, "web"]

    def call(self, path: str, body: dict[str, object] | None = None) -> int:
        import http.client

        headers = {"Authorization": f"token {(DATA / 'token').read_text()}", "Content-Type": "application/json"}
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", 3000)) as connection:
            connection.request("POST" if body else "GET", f"/api/v1/{path}", json.dumps(body) if body else "", headers)
            response = connection.getresponse()
            require(f"{path}: {response.status} {response.read()!r}", not body or response.status == 201)
            return response.status

    def connect(self) -> None:
        while True:
            with contextlib.suppress(ConnectionError):
                if self.call("repos/owner/rows") == 404:
                    self.call("user/repos", {"name": "rows", "auto_init": True, "default_branch": "main"})
                return
            time.sleep(0.1)

    def write(self, name: str) -> None:
        import base64

        run, number = name.split("-")
        if int(number) % 10 != 1:
            self.call("repos/owner/rows/issues", {"title": name, "body": content(name)})
            return
        # Each run has its own branch, since a killed git leaves the lock of its ref on any file system.
        branch = {"branch": "main", "new_branch": run} if number == "1" else {"branch": run}
        encoded = base64.b64encode(content(name).encode()).decode()
        self.call(f"repos/owner/rows/contents/row.{name}", {"content": encoded, **branch})

    def check(self) -> Iterable[tuple[str, str]]:
        import sqlite3

        execute(*self.git, "fsck", "--full", "--strict")
        verdict = execute(*self.gitea, "doctor", "check", "--run", "check-db-consistency", "--color=false")
        require(f"gitea doctor: {verdict}", "OK" in verdict.split() and "[W]" not in verdict and "[E]" not in verdict)
        database = sqlite3.connect(DATA / "data/gitea.db", timeout=100)
        lines = database.execute("pragma integrity_check").fetchall()
        require(f"integrity_check: {lines}", lines == [("ok",)])
        yield from database.execute("select name, content from issue").fetchall()
        if branches := set(execute(*self.git, "branch", "--format=%(refname:short)").split()) - {"main"}:
            for line in execute(*self.git, "grep", "-e", "", *branches, "--", "row.*").splitlines():
                _, path, text = line.split(":")
                yield path.removeprefix("row."), text

    def remove(self, names: list[str]) -> None:
        """Keeps them, since there are few."""


def choose(name: str) -> Program:
    if name.startswith("sqlite-"):
        return SQLite({"sqlite-wal": "WAL", "sqlite-journal": "DELETE"}[name])
    return {"maildir": Maildir, "postgres": PostgreSQL, "mariadb": MariaDB, "gitea": Gitea}[name]()


def become(user: str) -> None:
    account = pwd.getpwnam(user)
    os.setgroups([])
    os.setgid(account.pw_gid)
    os.setuid(account.pw_uid)
    os.environ.update(USER=user, HOME="/tmp", PATH="/usr/sbin:/usr/bin")


def run(name: str, program: Program) -> None:
    acks = os.open(f"/share/acks/{name}", os.O_WRONLY | os.O_APPEND)
    account = pwd.getpwnam(program.user)
    os.chown(DATA, account.pw_uid, account.pw_gid)
    become(program.user)
    # The server is the service's main process, as in its usual image.
    if (server := program.server()) and os.fork():
        os.execvp(server[0], server)
    program.connect()
    prefix = os.urandom(4).hex()
    for number in range(1, sys.maxsize):
        begin = time.monotonic()
        program.write(f"{prefix}-{number}")
        os.write(acks, f"{prefix}-{number} {begin:.4f} {time.monotonic():.4f}\n".encode())
        time.sleep(random.uniform(0, 2 * program.pause))


def check(program: Program) -> None:
    become(program.user)
    names = set()
    for name, text in program.check():
        require(f"the row {name} has a wrong content of {len(text)} bytes: {text:.80}", text == content(name))
        names.add(name)
    if removed := sorted(names.intersection(sys.stdin.read().split())):
        program.remove(removed)
    print("rows:", *names)


if __name__ == "__main__":
    if sys.argv[1] == "run":
        run(sys.argv[2], choose(sys.argv[2]))
    else:
        check(choose(sys.argv[2]))
