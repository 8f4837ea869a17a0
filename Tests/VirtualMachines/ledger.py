"""Gives guest/synced_writer.py its records, and keeps the acknowledgements where no power cut reaches them."""

import contextlib
import itertools
import json
import socket
import threading
from typing import BinaryIO

from machine import ADDRESSES, BRIDGE
from reader import wait_for
from world import Failure

# The writer keeps each record in the store at its number modulo three.
STORES = ("WAL", "rollback journal", "Maildir")


class Ledger:
    """At each start of the writer, its records are compared with all acknowledgements so far."""

    def __init__(self, name: str, home: str) -> None:
        self.name, self.home = name, home
        self.listener = socket.create_server((BRIDGE, 0))
        self.port: int = self.listener.getsockname()[1]
        self.numbers = itertools.count()
        self.acknowledged: list[int] = []
        self.comparisons = 0
        self.faults: list[str] = []
        # Emulation is slow, so the writer gets only one record in two seconds unless this is set.
        self.hurries = threading.Event()
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            connection, (address, _) = self.listener.accept()
            # A former home may start its outdated data after a boot, until it learns of the new home.
            if address == ADDRESSES[self.home]:
                threading.Thread(target=self.serve, args=(connection,), daemon=True).start()
            else:
                print(f"--- {self.name}: refused a writer at {address}, since the home is {self.home}", flush=True)
                connection.close()

    def serve(self, connection: socket.socket) -> None:
        with contextlib.suppress(ConnectionError, TimeoutError), connection, connection.makefile("rb") as answers:
            if not self.compare(answers):
                return
            for number in self.numbers:
                connection.sendall(line := b"%d\n" % number)
                if answers.readline() != line:
                    return
                self.acknowledged.append(number)
                self.hurries.wait(2)

    def compare(self, answers: BinaryIO) -> bool:
        if not (line := answers.readline()).endswith(b"\n"):
            return False
        report = json.loads(line)
        lost = sorted(set(self.acknowledged) - set(report["found"]))
        print(f"--- {self.name} on {self.home}: {len(self.acknowledged)} records acknowledged, "
              f"{len(report['found'])} found, {len(lost)} lost", flush=True)
        self.faults += report["damage"]
        for index, store in enumerate(STORES):
            if numbers := [number for number in lost if number % len(STORES) == index]:
                self.faults.append(f"{store}: the acknowledged records {numbers} are lost")
        self.comparisons += 1
        return True

    def require_no_fault(self) -> None:
        if self.faults:
            raise Failure("\n".join(f"{self.name} on {self.home}: {fault}" for fault in self.faults))

    def await_comparison(self, earlier: int) -> None:
        wait_for(f"a start of {self.name} on {self.home}", lambda: self.comparisons > earlier)
        self.require_no_fault()

    def await_records(self, count: int) -> None:
        goal = len(self.acknowledged) + count
        wait_for(f"{count} further records of {self.name}", lambda: len(self.acknowledged) >= goal or self.faults)
        self.require_no_fault()
