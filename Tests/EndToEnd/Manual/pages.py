"""The commands and files of a page.

A `console` block has commands behind prompts such as `a$ `, each followed by its output. A `yaml` block whose first line is
`# NAME.yaml` is a file. Other `yaml` and `text` blocks are illustrations, and no further kind is allowed.
"""

import os
import re
from dataclasses import dataclass, field

from package import PROJECT
from world import Failure


@dataclass
class Command:
    line: int
    host: str
    text: str
    shown: list = field(default_factory=list)
    typed: bool = False


@dataclass
class File:
    line: int
    name: str
    text: str
    typed: bool = False


@dataclass
class Block:
    headings: list
    steps: list


def names():
    """Such as start/install."""
    return [f"{part}/{file[:-3]}" for part in ("start", "runbook") for file in sorted(os.listdir(f"{PROJECT}/docs/{part}"))]


class Page:
    def __init__(self, name):
        self.name, self.path = name, f"docs/{name}.md"
        self.blocks, self.parts = [], []
        headings, kind, body = [], None, []
        with open(f"{PROJECT}/{self.path}", encoding="utf-8") as file:
            lines = file.read().splitlines()
        for number, line in enumerate(lines, 1):
            if line.lstrip().startswith("```"):
                if kind is None:
                    kind, body = line.strip()[3:], []
                else:
                    self.blocks.append(Block(headings, self.steps_of(kind, body, number - len(body))))
                    kind = None
            elif kind is not None:
                body.append(line)
            elif found := re.match(r"(#+) (.*)", line):
                headings = headings[:len(found[1]) - 1] + [found[2]]
                if found[1] == "##":
                    self.parts.append(found[2])

    def steps_of(self, kind, body, first):
        if kind == "yaml" and (found := re.fullmatch(r"# (\S+\.yaml)", body[0])):
            return [File(first, found[1], "\n".join(body) + "\n")]
        if kind in ("yaml", "text"):
            return []
        steps = []
        for number, line in enumerate(body, first):
            if kind == "console" and (found := re.match(r"([a-z]+)\$ (.*)", line)):
                steps.append(Command(number, found[1], re.sub(r"\s\s+# .*", "", found[2])))
            elif steps:
                steps[-1].shown.append(line)
            else:
                raise Failure(f"{self.path}:{number}: commands belong in a console block, behind a prompt such as `a$ `")
        return steps

    def steps(self):
        return [step for block in self.blocks for step in block.steps]
