"""Decides whether a result passes."""

from dataclasses import dataclass, field
from itertools import zip_longest

import released
from cases import Case
from differences import Difference, Row, harm, harm_of_change
from runner import Notes, Result

# The kernel has no equivalent of a fault. The stream has to arrive whole, or both sides have to learn that it broke.
# If only the confirmation is lost, the reader has everything and the writer an error.
AFTER_FAULT = (
    ["follow all+clean", "stream confirmed"],
    ["follow all+clean", "stream error"],
    ["follow some+error", "stream error"],
)


@dataclass
class Verdict:
    word: str
    reasons: list[str] = field(default_factory=list)

    @property
    def is_failure(self) -> bool:
        return self.word == "FAILED"


def judge(result: Result, rows: list[Row]) -> Verdict:
    case = Case.parse(result.case)
    problems = [f"not carried out: {problem}" for problem in result.mesh.problems]
    for run in result.kernel:
        harms = [note for notes in run.notes.values() for note in notes if harm(note)]
        problems += [f"the kernel's run is unusable: {problem}" for problem in run.problems + harms]
    if problems:
        return Verdict("FAILED", problems)
    if case.fault:
        return judge_fault(result.mesh.notes)
    # The kernel's runs show no harm, so that agreeing with one of them hides none.
    verdicts = [judge_against(case, run.notes, result.mesh.notes, rows) for run in result.kernel]
    verdict = min(verdicts, key=lambda verdict: (verdict.is_failure, len(verdict.reasons)))
    if result.kernel[0].notes != result.kernel[-1].notes and not verdict.is_failure:
        return Verdict("unsteady", ["two runs on the kernel disagree", *verdict.reasons])
    return verdict


def judge_fault(notes: Notes) -> Verdict:
    seen = sorted(notes["server"] + notes["client"])
    if seen in AFTER_FAULT:
        return Verdict("right")
    harms = [reason for note in seen if (reason := harm(note))]
    return Verdict("FAILED", harms or ["the stream neither arrived whole nor gave both sides a prompt error"])


def judge_against(case: Case, kernel: Notes, mesh: Notes, rows: list[Row]) -> Verdict:
    found = [
        Difference(side, expected, seen)
        for side in kernel
        for expected, seen in zip_longest(kernel[side], mesh[side], fillvalue="nothing")
        if expected != seen
    ]
    if not found:
        return Verdict("same")
    unlisted = [difference for difference in found if not any(row.permits(case, difference) for row in rows)]
    if not unlisted:
        return Verdict("listed", [str(difference) for difference in found])
    if case.release == "0.3.0" and all(released.has_fault(case, difference) for difference in unlisted):
        return Verdict("as-0.3.0", [str(difference) for difference in found])
    reasons = [f"{harm_of_change(each.kernel, each.mesh) or 'an unlisted difference'}: {each}" for each in unlisted]
    return Verdict("FAILED", reasons)
