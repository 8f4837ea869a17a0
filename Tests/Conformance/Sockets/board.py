"""The directory through which the two actors and their trial signal each other, beside the network under test."""

import os
import time
from collections.abc import Callable

# This many seconds without progress count as a hang.
TIMEOUT = 12


def wait_for(condition: Callable[[], object], seconds: float) -> bool:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.05)
    return True


def other(side: str) -> str:
    return "client" if side == "server" else "server"


class Board:
    def __init__(self, directory: str) -> None:
        self.directory = directory

    def path(self, name: str) -> str:
        return f"{self.directory}/{name}"

    def mark(self, name: str) -> None:
        open(self.path(name), "a").close()

    def has(self, name: str) -> bool:
        return os.path.exists(self.path(name))

    def wait(self, name: str, seconds: float) -> bool:
        return wait_for(lambda: self.has(name), seconds)

    def append(self, name: str, line: str) -> None:
        with open(self.path(name), "a") as file:
            file.write(line + "\n")

    def lines(self, name: str) -> list[str]:
        if not self.has(name):
            return []
        with open(self.path(name)) as file:
            return file.read().splitlines()
