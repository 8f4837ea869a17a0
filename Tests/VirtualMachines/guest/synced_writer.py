"""The service of the check sync-copies. It stores numbered records in /data for the ledger outside the machine.

    synced_writer.py ADDRESS PORT

After each connection it sends one line of JSON with the records that it has, and the damage that it has found. It then
answers each line with a number by the same line, once that record is synced.
"""

import hashlib
import json
import mailbox
import socket
import sqlite3
import sys
import time
from collections.abc import Iterable


def content(number: int) -> bytes:
    """Records span several pages, so that a torn write shows."""
    return hashlib.shake_128(str(number).encode()).hexdigest(3000).encode()


class Database:
    def __init__(self, journal: str) -> None:
        self.name = f"SQLite with journal_mode={journal}"
        self.connection = sqlite3.connect(f"/data/{journal}.db", isolation_level=None)
        if self.connection.execute(f"pragma journal_mode = {journal}").fetchone() != (journal,):
            sys.exit(f"SQLite refuses the journal mode {journal} in this volume")
        self.connection.execute("pragma synchronous = full")
        self.connection.execute("create table if not exists records (number integer unique, content blob)")

    def add(self, number: int) -> None:
        self.connection.execute("insert into records values (?, ?)", (number, content(number)))

    def records(self) -> Iterable[tuple[int, bytes]]:
        return self.connection.execute("select number, content from records")

    def damage(self) -> list[str]:
        return [line for line, in self.connection.execute("pragma integrity_check") if line != "ok"]


class Maildir:
    """Python syncs a message, and then links and unlinks it without syncing a directory."""

    name = "Maildir"

    def __init__(self) -> None:
        self.box = mailbox.Maildir("/data/mail")

    def add(self, number: int) -> None:
        self.box.add(b"Subject: %d\n\n%s\n" % (number, content(number)))

    def messages(self) -> dict[str, list[bytes]]:
        return {key: self.box.get_bytes(key).split() for key in self.box.iterkeys()}

    def records(self) -> Iterable[tuple[int, bytes]]:
        return [(int(words[1]), words[2]) for words in self.messages().values() if len(words) == 3]

    def damage(self) -> list[str]:
        return [f"the message {key} is incomplete" for key, words in self.messages().items() if len(words) != 3]


def serve(connection: socket.socket, stores: list[Database | Maildir]) -> None:
    found, damage = [], []
    for store in stores:
        damage += [f"{store.name}: {line}" for line in store.damage()]
        for number, stored in store.records():
            found.append(number)
            if stored != content(number):
                damage.append(f"{store.name}: the record {number} has other content")
    connection.sendall(json.dumps({"found": found, "damage": damage}).encode() + b"\n")
    for line in connection.makefile("rb"):
        stores[int(line) % len(stores)].add(int(line))
        connection.sendall(line)


def main(address: str, port: str) -> None:
    stores: list[Database | Maildir] = [Database("wal"), Database("delete"), Maildir()]
    while True:
        try:
            with socket.create_connection((address, int(port))) as connection:
                serve(connection, stores)
        except ConnectionError as error:
            print(f"the ledger: {error}", flush=True)
        time.sleep(1)


if __name__ == "__main__":
    main(*sys.argv[1:])
