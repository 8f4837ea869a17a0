"""The loads of `volume-server` and `sync-copies`. Each runs in a workload's volume /data, and prints its rates as JSON.

    volume_loads.py WAY LOAD SECONDS [ARGUMENT…]

The ways `served` and `sync` require a FUSE mount, and `plain` and `standby` refuse one. With `standby`, PostgreSQL
waits for its synchronous standby, which is the load `follow` in another workload.
"""

import contextlib
import glob
import itertools
import json
import os
import re
import shutil
import signal
import sqlite3
import subprocess
import sys
import time

FUSE_TYPE = 0x65735546
USER = 70
MIB = 1 << 20
LARGE_FILE_MIB = 256
POSTGRES_PROGRAMS = "/usr/lib/postgresql/*/bin"
READY = "the load is ready"


def run(*words):
    done = subprocess.run(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    if done.returncode != 0:
        sys.exit(f"{' '.join(words)} exited with {done.returncode}: {done.stdout}")
    return done.stdout


def rate(seconds, action):
    """Calls the action with 0, 1, 2, … for that long, and returns the calls per second."""
    begun = time.monotonic()
    for number in itertools.count():
        action(number)
        if (elapsed := time.monotonic() - begun) >= seconds:
            return (number + 1) / elapsed


@contextlib.contextmanager
def scratch_directory():
    os.mkdir("scratch")
    with contextlib.chdir("scratch"):
        yield
    shutil.rmtree("scratch")


@contextlib.contextmanager
def postgres_server(options="-h ''"):
    """The server runs only for one sample, so that its vacuums and checkpoints don't slow the other volume's sample."""
    run("pg_ctl", "start", "--wait", "--log", "/tmp/postgres.log", "--options", f"-k /tmp {options}")
    yield
    run("pg_ctl", "stop", "--wait", "--timeout", "600")


def await_success(*words):
    deadline = time.monotonic() + 300
    while subprocess.run(words, capture_output=True, check=False).returncode != 0:
        if time.monotonic() > deadline:
            run(*words)
        time.sleep(0.2)


@contextlib.contextmanager
def primary():
    with postgres_server("-h '*' -c synchronous_standby_names=walreceiver"):
        # The query fails while there is no such row. From then on each commit waits for the standby's disk.
        await_success("psql", "--command", "select 1 / count(*) from pg_stat_replication where sync_state = 'sync'")
        yield


def follow(_):
    """Is the standby of the service `primary` until the standard input ends."""
    if not os.path.exists(os.environ["PGDATA"]):
        await_success("pg_isready", "--host", "primary")
        run("pg_basebackup", "--host", "primary", "--pgdata", os.environ["PGDATA"], "--checkpoint", "fast",
            "--write-recovery-conf")
    with postgres_server("-h '' -c wal_retrieve_retry_interval=200ms"):
        sys.stdin.read()
    return {}


def postgres():
    return primary() if os.environ["WAY"] == "standby" else postgres_server()


def hold_postgres(_):
    with postgres():
        print(READY, flush=True)
        signal.pause()


def pgbench_tables(_, scale):
    run("initdb", "--no-sync")
    with open(f"{os.environ['PGDATA']}/pg_hba.conf", "a", encoding="ascii") as rules:
        rules.write("host replication all all trust\n")
    with postgres():
        run("pgbench", "--initialize", "--quiet", "--scale", scale)
    return {}


def cache_tables():
    """A machine that reclaims idle memory would otherwise penalize the way whose tables were created first."""
    for path in glob.glob(f"{os.environ['PGDATA']}/base/*/*"):
        with open(path, "rb", buffering=0) as file:
            while file.read(MIB):
                pass


def pgbench(seconds, clients):
    words = ["pgbench", "--client", clients, "--jobs", str(min(int(clients), os.cpu_count())), "--time"]
    cache_tables()
    with postgres():
        run(*words, str(max(1, round(seconds / 3))))
        report = run(*words, str(round(seconds)))
    return {f"pgbench, {clients} {'client' if clients == '1' else 'clients'}, transactions/s":
            float(re.search(r"^tps = ([\d.]+)", report, re.MULTILINE)[1])}


def commits(seconds, journal, synchronous):
    with scratch_directory(), contextlib.closing(sqlite3.connect("db", isolation_level=None)) as database:
        if database.execute(f"pragma journal_mode = {journal}").fetchone() != (journal,):
            sys.exit(f"SQLite refuses the journal mode {journal} in this volume")
        database.execute(f"pragma synchronous = {synchronous}")
        database.execute("create table history (id integer primary key, body blob)")

        def commit(_):
            database.execute("insert into history (body) values (randomblob(100))")

        rate(seconds / 3, commit)
        return rate(seconds, commit)


def sqlite(seconds):
    return {f"SQLite, {name}, synchronous={synchronous}, commits/s": commits(seconds, journal, synchronous)
            for synchronous in ("FULL", "OFF") for journal, name in (("wal", "WAL"), ("delete", "rollback journal"))}


def small_file(number):
    return f"{number // 1000}/file-{number}"


def create(number, content):
    if number % 1000 == 0:
        os.mkdir(str(number // 1000))
    file = os.open(small_file(number), os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o644)
    os.write(file, content)
    os.close(file)


def small_files(seconds):
    content = os.urandom(4096)
    created = rate(seconds, lambda number: create(number, content))
    count = len(os.listdir("0"))

    def read(number):
        file = os.open(small_file(number % count), os.O_RDONLY)
        os.read(file, 4096)
        os.close(file)

    for number in range(count):
        read(number)
    return {"creating 4 KiB files, files/s": created, "opening and reading cached ones, files/s": rate(seconds, read)}


def large_file(seconds):
    block = bytearray(os.urandom(MIB))
    # The size is fixed, since a fast disk would be filled within the duration of a long sample.
    with open("large", "w+b", buffering=0) as file:
        begun = time.monotonic()
        for _ in range(LARGE_FILE_MIB):
            file.write(block)
        written = time.monotonic()
        os.fsync(file.fileno())
        synced = time.monotonic()

        def reads(size):
            buffers, count = [memoryview(block)[:size]], LARGE_FILE_MIB * MIB // size
            return rate(seconds, lambda number: os.preadv(file.fileno(), buffers, number % count * size))

        file.seek(0)
        while file.readinto(block):
            pass
        return {"writing 1 MiB blocks, MiB/s": LARGE_FILE_MIB / (written - begun),
                "… with the final fsync, MiB/s": LARGE_FILE_MIB / (synced - begun),
                "cached reads of 4 KiB, reads/s": reads(4096), "cached reads of 1 MiB, MiB/s": reads(MIB)}


def files(seconds):
    rates = {}
    for load in (large_file, small_files):
        with scratch_directory():
            rates |= load(seconds)
    return rates


def hold_files(_, count):
    """Stays until its launch is stopped, so that the server is measured while the volume is in use."""
    for number in range(int(count)):
        create(number, b"")
    for number in range(int(count)):
        os.stat(small_file(number))
    print(READY, flush=True)
    signal.pause()


def main(way, load, seconds, *arguments):
    kind = int(run("stat", "--file-system", "--format", "%t", "/data"), 16)
    if (kind == FUSE_TYPE) != (way in ("served", "sync")):
        sys.exit(f"the {way} volume has the file system type {kind:#x}, and FUSE has {FUSE_TYPE:#x}")
    # PostgreSQL refuses to run as root, and a user without privileges is the usual writer of a volume.
    os.chown("/data", USER, USER)
    os.setgid(USER)
    os.setuid(USER)
    os.chdir("/data")
    os.environ |= {"PATH": ":".join([*sorted(glob.glob(POSTGRES_PROGRAMS))[-1:], "/usr/bin"]),
                   "PGDATA": "/data/postgres", "PGHOST": "/tmp", "PGDATABASE": "postgres", "WAY": way}
    loads = {function.__name__: function
             for function in (pgbench_tables, pgbench, follow, hold_postgres, sqlite, files, hold_files)}
    print(json.dumps(loads[load](float(seconds), *arguments)))


if __name__ == "__main__":
    main(*sys.argv[1:])
