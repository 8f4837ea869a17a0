"""Carries out one job: `inside.py JOB DIRECTORY STAGE`.

It runs as the first process of new process, mount and network namespaces, so its end removes everything that it has
started. It prints a line of JSON for each subject.
"""

import json
import sys
import time
import traceback
from pathlib import Path

import trees
from differences import Mismatch, judge
from host import Host
from lifecycle import CHECKS
from plans import Job, request_for

# Other projects' suites run as one request.
TOOL_TIMEOUT = 900


def report(host: Host, subject: str, function, *arguments) -> None:
    started, problem, skip = time.monotonic(), None, None
    try:
        skip = function(*arguments)
    except Mismatch as mismatch:
        problem = str(mismatch)
    except Exception:
        problem = traceback.format_exc()
    print(json.dumps([subject, time.monotonic() - started, problem, skip, host.differences]), flush=True)
    host.differences.clear()


def run_check(host: Host, name: str) -> None:
    host.namespace = name
    try:
        CHECKS[name](host)
    finally:
        host.end_all()


class Comparisons:
    """Runs subjects in one launch, which has a served and a plain directory on the same disk."""

    def __init__(self, host: Host, job: Job) -> None:
        self.host = host
        self.job = job
        self.plain = host.lab.directory / "plain"
        host.lab.make_directory(self.plain)
        self.launch = None
        # These are the directories that agreed within the launch, with the paths whose times can't be compared.
        self.agreed: dict[str, list[str]] = {}

    def run(self, subject: str) -> str | None:
        if not self.launch or self.launch.process.poll() is not None:
            suite = self.host.lab.stage / "pjdfstest"
            binds = [f"{self.plain}:/plain", *[f"{suite}:/pjdfstest:ro"] * suite.exists()]
            self.launch = self.host.start("data:/served", *binds)
            # Other users have to reach their files, and the volume's own mode isn't the subject.
            self.launch.ask("os.chmod('/served', 0o755)")
        self.launch.require_served()
        request = request_for(subject, self.job)
        if request.startswith("tools."):
            return self.launch.ask(request, TOOL_TIMEOUT)
        self.agreed[f"seed-{subject}" if subject.isdigit() else subject] = self.launch.ask(request)
        return None

    def finish(self) -> None:
        try:
            self.launch.finish()
            for name, untimed in self.agreed.items():
                roots = (self.plain, self.host.below())
                judge(f"{name} below the mount", *(trees.describe(f"{root}/{name}", untimed) for root in roots))
        finally:
            self.host.end_all()


def main() -> None:
    job = Job(**json.loads(sys.argv[1]))
    host = Host(job.account, Path(sys.argv[2]), Path(sys.argv[3]))
    if subjects := [subject for subject in job.subjects if subject not in CHECKS]:
        comparisons = Comparisons(host, job)
        for subject in subjects:
            report(host, subject, comparisons.run, subject)
        report(host, "", comparisons.finish)
    for name in job.subjects:
        if name in CHECKS:
            report(host, name, run_check, host, name)


if __name__ == "__main__":
    main()
