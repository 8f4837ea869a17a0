"""The differences between a served and a plain directory that are expected. Any other difference fails.

An observation that can differ names its entry here. The entry accepts only the described form of the difference, and
`run` prints how often each entry was used.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from trees import first_difference

FUSE_TYPE = 0x65735546


@dataclass(frozen=True)
class Difference:
    reason: str
    accepts: Callable[[Any, Any], bool]


EXPECTED = {
    "atime": Difference(
        "The kernel answers reads from its cache, so the server can't update the time of the last access.",
        lambda plain, served: isinstance(served, bool),
    ),
    "statfs type": Difference(
        "The kernel reports the same type for every FUSE mount.",
        lambda plain, served: served == FUSE_TYPE,
    ),
    "ioctl": Difference(
        "The server passes on no ioctl, such as FICLONE, FIEMAP or those for a file's flags, since it has to know "
        "what each request changes.",
        lambda plain, served: served in ("ENOTTY", "ENOTSUP", "ENOSYS"),
    ),
    "O_DIRECT alignment": Difference(
        "The server reads and writes through the page cache of the files below the mount, which needs no alignment.",
        lambda plain, served: plain == "EINVAL" and served == "correct",
    ),
    "shifted ranges": Difference(
        "The kernel refuses FALLOC_FL_COLLAPSE_RANGE and FALLOC_FL_INSERT_RANGE for every FUSE mount.",
        lambda plain, served: served == "ENOTSUP",
    ),
    "empty chown": Difference(
        "chown(-1, -1) of another user's set-id file should fail, but the kernel sends the same request before a "
        "write. While the file is open for writing, the call therefore succeeds, and leaves the mode unchanged.",
        lambda plain, served: plain[0] == "EPERM" and served == (None, plain[1]),
    ),
    "link after a write": Difference(
        "If another user's write has cleared a file's set-id bits, the kernel's check of protected hard links still "
        "sees those bits. The link is refused until any process has read the file's status.",
        lambda plain, served: plain is None and served == ("EPERM", None),
    ),
    "holes of an open file": Difference(
        "While a file is open with O_RDWR, a mapping may hold stores that the server hasn't seen. The server then "
        "reports the whole file as data.",
        lambda plain, served: served == {"size": plain["size"], "data": [(0, plain["size"])]},
    ),
}


class Mismatch(Exception):
    """The served directory differs from the plain one, or a program failed in both."""


used: Counter[str] = Counter()


def judge(what: str, plain, served, entry: str | None = None) -> None:
    if plain == served:
        return
    if entry is None or not EXPECTED[entry].accepts(plain, served):
        raise Mismatch(f"{what}: {first_difference(plain, served)}")
    used[entry] += 1
