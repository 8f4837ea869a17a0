"""The subjects, and the jobs of each tier."""

from dataclasses import dataclass

import snapshots
from lifecycle import CHECKS
from scenarios import SCENARIOS
from tools import FIO_ENGINES, PYTHON_TESTS, STRESSORS

ACCOUNTS = {"root": "root", "user": "an ordinary user", "single": "an ordinary user without subordinate ids"}
# The suite skips its other groups on Linux.
PJDFSTEST = (
    "chmod", "chown", "ftruncate", "link", "mkdir", "mkfifo", "mknod", "open", "rename", "rmdir", "symlink",
    "truncate", "unlink", "utimensat",
)  # fmt: skip
GROUPS = {
    "scenarios": list(SCENARIOS),
    "lifecycle": [name for name in CHECKS if name not in ("idle-server", *snapshots.BRIEF, *snapshots.LONG)],
    "snapshots": snapshots.BRIEF,
    "long-snapshots": snapshots.LONG,
    "fio": [f"fio:{engine}" for engine in FIO_ENGINES],
    "stress-ng": [f"stress-ng:{name}" for name in STRESSORS],
    "pjdfstest": [f"pjdfstest:{group}" for group in PJDFSTEST],
    "python": [f"python:{module}" for module in PYTHON_TESTS],
}
SUBJECTS = [*(subject for group in GROUPS.values() for subject in group), "idle-server", "lmdb"]


@dataclass
class Job:
    account: str
    subjects: list[str]
    is_long: bool = False
    steps: int = 400


def request_for(subject: str, job: Job) -> str:
    """Returns the line that makes program.py compare the two directories."""
    if subject.isdigit():
        return f"seeds.compare({subject}, {job.steps})"
    if subject in SCENARIOS:
        return f"scenarios.compare({subject!r})"
    tool, _, part = subject.partition(":")
    return {
        "fio": f"tools.fio({part!r}, {job.is_long})",
        "stress-ng": f"tools.stress({part!r}, {job.is_long})",
        "pjdfstest": f"tools.pjdfstest({part!r})",
        "python": f"tools.python_test({part!r})",
        "lmdb": "tools.lmdb()",
    }[tool]


def seeds(first: int, last: int) -> list[str]:
    return [str(seed) for seed in range(first, last + 1)]


def brief() -> list[Job]:
    # These stressors take seconds for their first operation, even in the plain directory.
    slow = ("dir", "fpunch", "link", "symlink")
    stressors = [f"stress-ng:{name}" for name in STRESSORS if name not in slow]
    return [
        Job("root", GROUPS["lifecycle"] + GROUPS["snapshots"]),
        Job("user", GROUPS["lifecycle"] + GROUPS["snapshots"]),
        Job("root", seeds(1, 6) + GROUPS["scenarios"]),
        Job("user", seeds(7, 12) + GROUPS["scenarios"]),
        Job("root", GROUPS["fio"] + stressors[::2]),
        Job("user", stressors[1::2]),
        Job("single", [*seeds(13, 14), "sharing"]),
    ]


def long() -> list[Job]:
    jobs = [Job("root", ["idle-server"]), Job("single", [*seeds(401, 420), *GROUPS["scenarios"], "sharing"], True)]
    for account, first in (("root", 1), ("user", 201)):
        jobs += [Job(account, seeds(start, start + 49), True, 1000) for start in range(first, first + 200, 50)]
        jobs += [Job(account, subjects, True) for subjects in (*GROUPS.values(), ["lmdb"])]
    return jobs
