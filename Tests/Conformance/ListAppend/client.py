#!/usr/bin/env python3
"""The list-append workload at state.mesh: random transactions of RPUSH and LRANGE, until a line of input comes.

    client.py NUMBER HISTORY

NUMBER is unique among all clients of a history. Each of three connections runs one transaction at a time, as a plain command
or between MULTI and EXEC. Then all lists are read; the client prints `done`, and ends with its input.
HISTORY gets two lines of JSON for each transaction:

    ["call", number, nanoseconds, steps]
    ["ok" or "refused", number, nanoseconds, steps with what was read]

The second line is missing where the outcome is unknown. Standard output gets a dot for each answer, and `votes` once three
replicas vote. Times are those of the machine's monotonic clock, which all clients share.
"""

import itertools
import json
import os
import random
import socket
import sys
import threading
import time

NUMBER = int(sys.argv[1])
HISTORY = os.open(sys.argv[2], os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
numbers = itertools.count(NUMBER * 100_000_000)
ended = threading.Event()


class Refusal(str):
    """An error reply."""


class Connection:
    def __init__(self, patience):
        self.socket = socket.create_connection(("state.mesh", 6379), patience)
        self.replies = self.socket.makefile("rb")

    def ask(self, *commands):
        """The reply to the last one."""
        self.socket.sendall("".join(command + "\r\n" for command in commands).encode())
        return [self.reply() for _ in commands][-1]

    def reply(self):
        line = self.replies.readline().decode()
        if not line.endswith("\r\n"):
            raise OSError("the connection has ended")
        kind, rest = line[0], line[1:-2]
        if kind == "*":
            return [self.reply() for _ in range(int(rest))]
        if kind == "$":
            text = self.replies.read(int(rest) + 2)
            if len(text) < int(rest) + 2:
                raise OSError("the connection has ended")
            return text[:-2].decode()
        return Refusal(rest) if kind == "-" else rest


def record(event, number, steps):
    os.write(HISTORY, (json.dumps([event, number, time.monotonic_ns(), steps]) + "\n").encode())


def transact(connection, steps):
    number = next(numbers)
    commands = [f"RPUSH {key} {value}" if verb == "append" else f"LRANGE {key} 0 -1" for verb, key, value in steps]
    record("call", number, steps)
    replies = [connection.ask(*commands)] if len(steps) == 1 else connection.ask("MULTI", *commands, "EXEC")
    if isinstance(replies, Refusal) and replies.startswith("EXECABORT"):
        return record("refused", number, steps)
    if isinstance(replies, Refusal) or any(isinstance(reply, Refusal) for reply in replies):
        raise OSError(replies)
    record("ok", number, [
        [verb, key, value if verb == "append" else [int(element) for element in reply]]
        for (verb, key, value), reply in zip(steps, replies, strict=True)])
    os.write(1, b".")


def work(seed):
    dice, connection = random.Random(seed), None
    while not ended.wait(dice.random() * 0.02):
        # Four keys are in use at a time, and one of them changes each second: the lists stay short.
        keys = [int(time.monotonic()) + dice.randrange(4) for _ in range(dice.choice([1, 1, 2, 3, 4]))]
        steps = [["append", key, next(numbers)] if dice.random() < 0.5 else ["read", key, None] for key in keys]
        try:
            # The short timeout leaves transactions on their way, and the long one sees how they end.
            connection = connection or Connection(dice.choice([1, 10]))
            transact(connection, steps)
        except OSError:
            connection = None


def await_votes():
    while not ended.wait(0.1):
        try:
            facts = Connection(10).ask("INFO raft").split("\r\n")
        except OSError:
            continue
        if any(fact.startswith("raft_voters:") and fact.count(",") == 2 for fact in facts):
            return os.write(1, b"votes")


threads = [threading.Thread(target=work, args=(NUMBER * 10 + index,)) for index in range(3)]
threads.append(threading.Thread(target=await_votes))
for thread in threads:
    thread.start()
sys.stdin.readline()
ended.set()
for thread in threads:
    thread.join()
last = Connection(60)
for name in last.ask("KEYS *"):
    transact(last, [["read", int(name), None]])
os.write(1, b"done")
sys.stdin.read()
