"""The faults that 0.3.0 has with itself, which are therefore accepted beside one of its sidecars.

They are races, so a run of 0.3.0 for comparison would show them only sometimes. This fixed list has every result that
each of them can give. `run SCRIPT --with old-client old-server 0.3.0` checks the list against 0.3.0 alone.
"""

from dataclasses import dataclass

from cases import DATAPATHS, Case
from differences import Difference


@dataclass(frozen=True)
class Fault:
    kinds: tuple[str, ...]
    notes: tuple[str, ...]
    datapaths: tuple[str, ...] = DATAPATHS


FAULTS = (
    # The last bytes before an exit are cut off by a reset.
    Fault(("last", "half", "exit"), ("read some+error",)),
    # A reset overtakes the bytes before it.
    Fault(("reset", "refuse", "rejected"), ("read prefix+error",)),
    # The user-space stack turns a reset into a clean end.
    Fault(("reset", "refuse", "rejected", "aborted"), ("read all+clean", "read prefix+clean"), ("slirp",)),
    # The bytes after an urgent one stay in the sidecar. One side gives up first, and the other may see it leave.
    Fault(("urgent",), ("take prefix+hang", "take prefix+clean", "take prefix+error", "take some+error")),
    # Callers of a full backlog are reset after 10 s, and the server then waits in vain.
    Fault(("backlog",), ("calls all+clean/prefix+error", "serve error")),
    # A steady sender isn't heard after its callee's restart.
    Fault(("udp-steady",), ("hear late", "hear hang")),
    # Some clients that start before the server's bind never get an answer.
    Fault(("udp-early",), ("ask_early some unanswered",)),
)


def has_fault(case: Case, difference: Difference) -> bool:
    return any(
        case.script.kind in fault.kinds and case.datapath in fault.datapaths and difference.mesh in fault.notes
        for fault in FAULTS
    )
