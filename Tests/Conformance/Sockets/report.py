"""Prints results, and stores them and their logs."""

import json
import shlex
import shutil
from dataclasses import asdict
from pathlib import Path

from cases import Case
from runner import Observation, Result
from verdict import Verdict

LOG_PATTERNS = (
    *("*.stderr", "*.yaml", "board/*"),
    *("?/runtime/instances/*/*.log", "?/state/**/*.log", "?/state/**/*.jsonl"),
)


def load(path: Path) -> dict[str, Result]:
    """Reads a file of results. The last result of a case counts."""
    results = {}
    for line in path.read_text().splitlines() if path.exists() else []:
        fields = json.loads(line)
        fields["mesh"] = Observation(**fields["mesh"])
        fields["kernel"] = [Observation(**run) for run in fields["kernel"]]
        results[fields["case"]] = Result(**fields)
    return results


def append(path: Path, result: Result) -> None:
    with open(path, "a") as file:
        file.write(json.dumps(asdict(result)) + "\n")


def save_logs(directory: Path, logs: Path, result: Result) -> Path:
    target = logs / result.case.replace(" ", "_")
    shutil.rmtree(target, ignore_errors=True)
    for pattern in LOG_PATTERNS:
        for file in directory.glob(pattern):
            copy = target / file.relative_to(directory)
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(file, copy)
    return target


def describe(result: Result, verdict: Verdict, executables: Path) -> str:
    case = Case.parse(result.case)
    kind = f" ({case.script.kind})" if case.name.isdigit() else ""
    lines = [f"{verdict.word:8} {case}{kind}, {result.seconds} s", *verdict.reasons]
    if verdict.is_failure:
        lines += [f"kernel: {json.dumps(run.notes)}" for run in result.kernel]
        lines.append(f"mesh:   {json.dumps(result.mesh.notes)}")
        lines += [f"script of the {side}: {json.dumps(lives)}" for side, lives in case.script.sides.items()]
        lines += [f"stderr of the {line}" for line in result.mesh.stderr.splitlines()]
        lines.append(f"repeat: Tests/Conformance/Sockets/run {case.arguments} --bin {shlex.quote(str(executables))}")
    return "\n    ".join(lines)
