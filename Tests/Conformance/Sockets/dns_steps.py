"""The steps of an actor that looks names up with the C library."""

import socket
import threading
import time

import zones
from process_steps import ProcessSteps

# The values of h_errno.
FAILURES = {1: "missing", 2: "failed", 3: "failed", 4: "empty"}


def query_records(name: str, kind: int) -> str:
    # Few scripts need this module, and importing it would slow the start of all others.
    import ctypes

    library = ctypes.CDLL("libc.so.6")
    response = ctypes.create_string_buffer(8192)
    if library.res_query(name.encode(), 1, kind, response, len(response)) >= 0:
        return f"{int.from_bytes(response.raw[6:8], 'big')} records"
    location = library["__h_errno_location"]
    location.restype = ctypes.POINTER(ctypes.c_int)
    return FAILURES[location()[0]]


def look_up(behavior: str, kind: str, number: int) -> str:
    try:
        if kind == "PTR":
            return socket.gethostbyaddr(zones.address(behavior, number))[0]
        if kind == "A":
            found = socket.getaddrinfo(zones.name(behavior, number).encode(), None, type=socket.SOCK_STREAM)
            return " ".join(sorted(str(entry[4][0]) for entry in found))
    except socket.herror as error:
        return FAILURES[error.args[0]]
    except socket.gaierror as error:
        return "missing" if error.errno == socket.EAI_NONAME else "failed"
    return query_records(zones.name(behavior, number), zones.TYPES[kind])


class DNSSteps(ProcessSteps):
    def start_lookups(self, silent: int, kinds: list[str], pause: float) -> None:
        """Starts lookups that get no answer, and one slow lookup of each kind, all in the background."""
        self.board.mark("ready")
        self.results: list[str] = []

        def work(behavior: str, kind: str, number: int) -> None:
            self.results.append(f"{behavior} {kind}: {look_up(behavior, kind, number)}")

        lookups = [("silent", kinds[number % len(kinds)], number) for number in range(silent)]
        lookups += [("slow", kind, 0) for kind in kinds]
        self.threads = [threading.Thread(target=work, args=lookup) for lookup in lookups]
        for thread in self.threads:
            thread.start()
            time.sleep(pause)

    def look_up(self, behavior: str, kind: str) -> None:
        """A lookup is late if it outlasts one of the silent ones, which take ten seconds."""
        result = look_up(behavior, kind, 0)
        is_late = any(line.startswith("silent") for line in self.results)
        self.note(f"{behavior} {kind}: {result}" + (", late" if is_late else ""))

    def finish_lookups(self) -> None:
        for thread in self.threads:
            thread.join()
        for line in sorted(set(self.results)):
            self.note(line)
