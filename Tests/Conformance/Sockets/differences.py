"""The differences from the kernel that docs/reference/datapaths.md permits."""

from dataclasses import dataclass
from pathlib import Path

from cases import DATAPATHS, SETTINGS, Case
from scripts import (
    NAMED,
    PATHS,
    TCP_CLIENT_OPTIONS,
    TCP_SERVER_OPTIONS,
    UDP_OPTIONS,
    UDP_SERVER_OPTIONS,
    WIDE_KINDS,
)

OPENING = "<!-- differences: start -->"
CLOSING = "<!-- differences: end -->"
# The first columns choose cases. Each holds `any`, or some of these words with commas between them.
CHOICES = {
    "script": {*WIDE_KINDS, *(script.kind for script in NAMED.values())},
    "paths": set(PATHS),
    "datapaths": set(DATAPATHS),
    "settings": set(SETTINGS),
    "options": {
        *(f"client:{name}" for name in (*TCP_CLIENT_OPTIONS, *UDP_OPTIONS)),
        *(f"server:{name}" for name in (*TCP_SERVER_OPTIONS, *UDP_SERVER_OPTIONS)),
    },
    "side": {"client", "server"},
}
COLUMNS = [*CHOICES, "the kernel's result", "mesh's result", "reason"]


class TableError(Exception):
    pass


@dataclass(frozen=True)
class Difference:
    side: str
    kernel: str
    mesh: str

    def __str__(self) -> str:
        return f"the {self.side} has `{self.mesh}`, and on the kernel `{self.kernel}`"


@dataclass(frozen=True)
class Row:
    # An empty set stands for `any`.
    choices: dict[str, set[str]]
    kernel: str
    mesh: str

    def permits(self, case: Case, difference: Difference) -> bool:
        actual = {
            "script": {case.script.kind},
            "paths": {case.path},
            "datapaths": {case.datapath},
            "settings": set(case.settings),
            "side": {difference.side},
            "options": {f"{side}:{name}" for side in CHOICES["side"] for name in case.script.options(side)},
        }
        is_chosen = all(not words or words & actual[column] for column, words in self.choices.items())
        return is_chosen and (self.kernel, self.mesh) == (difference.kernel, difference.mesh)


def harm(note: str) -> str | None:
    """Names the harm that a note shows, whatever the kernel does."""
    if "prefix+clean" in note or "some+clean" in note:
        return "truncated data with a clean end"
    if "corrupt" in note:
        return "corruption"
    if "hang" in note:
        return "a hang"
    return None


def harm_of_change(kernel: str, mesh: str) -> str | None:
    if "error" in kernel and "clean" in mesh and "clean" not in kernel:
        return harm(mesh) or "a reset that became a clean end"
    if "lost" in mesh or "late" in mesh.split() or "another address" in mesh:
        return "a lost or late reply"
    return harm(mesh)


def read(page: Path) -> list[Row]:
    text = page.read_text()
    if OPENING not in text or CLOSING not in text:
        raise TableError(f"{page.name} lacks {OPENING} or {CLOSING}")
    lines = text.partition(OPENING)[2].partition(CLOSING)[0].strip().splitlines()
    if not lines or cells(lines[0]) != COLUMNS:
        raise TableError(f"the table of differences in {page.name} needs the columns {', '.join(COLUMNS)}")
    return [parse_row(line) for line in lines[2:]]


def cells(line: str) -> list[str]:
    return [cell.replace("`", "").strip() for cell in line.strip().removeprefix("|").removesuffix("|").split("|")]


def parse_row(line: str) -> Row:
    values = cells(line)
    if len(values) != len(COLUMNS) or not all(values):
        raise TableError(f"a row needs {len(COLUMNS)} cells, none of them empty: {line}")
    choices = {}
    for (column, known), value in zip(CHOICES.items(), values[: len(CHOICES)], strict=True):
        words = set() if value == "any" else {word.strip() for word in value.split(",")}
        if not words <= known:
            raise TableError(f"the column '{column}' takes any, or some of {', '.join(sorted(known))}: {line}")
        choices[column] = words
    kernel, mesh = values[len(CHOICES) : -1]
    if reason := harm_of_change(kernel, mesh):
        raise TableError(f"{reason} can't be permitted: {line}")
    return Row(choices, kernel, mesh)
