"""Compares a command's output with the lines that a page shows.

`…` stands for the rest of a word or line, and alone on a line for any number of lines. Times, ids, tokens and their like may differ.
Blank lines and the width of blanks don't count.
"""

import re

DURATION = r"\b(?:\d+(?:\.\d+)? ?(?:ms|s|m|h|d))+\b"
# The form on the page, the form in the output, and whether later commands get the real value in place of the shown one.
VARYING = [
    (r"\b[0-9a-z]{5}-[0-9a-z]{5}-…", r"[0-9a-z]{5}(?:-[0-9a-z]{1,5})+", True),
    (r"\b\d{8}-\d{6}\b", None, True),
    (r"\b(?=[a-f]*\d)[0-9a-f]{4,}…", r"[0-9a-f]{8,}", True),
    (r"\b\d{4}-\d\d-\d\d(?:[T ]\d\d:\d\d(?::\d\d(?:\.\d+)?)?Z?)?", None, False),
    (r"\b\d\d:\d\d:\d\d(?:\.\d+)?", None, False),
    (r"\b\d+\.\d+\.\d+\.\d+\b", None, False),
    (r"\b\d+\.\d+\.\d+\b", r"\d+\.\d+\.\d+(?:\+[\w.]+)?", False),
    (r"\b(?=[a-f]*\d)[0-9a-f]{8,}\b", r"[0-9a-f]{8,}", False),
    (r"\b\d+(?:\.\d+)? ?(?:[kKMGT]i?B|B|bytes)\b", None, False),
    (DURATION, None, False),
    (r"…", r"[^\n]*?", False),
]
ANY = re.compile("|".join(f"({shown})" for shown, _, _ in VARYING))
# Only a slow machine prints this.
PROGRESS = re.compile(r"mesh: \S+ is starting")


def tidy(lines):
    return [" ".join(line.split()) for line in lines if line.strip() and not PROGRESS.fullmatch(line)]


def compare(shown, output, open_ended=False):
    """None if they differ; else the real values of tokens and names. `open_ended` allows more text after each shown line."""
    pattern, carried = "", []
    for line in tidy(shown):
        if line == "…":
            pattern += r"(?:[^\n]*\n)*?"
            continue
        position = 0
        for found in ANY.finditer(line):
            form, real, carries = VARYING[found.lastindex - 1]
            pattern += re.escape(line[position:found.start()]) + f"({'' if carries else '?:'}{real or form})"
            carried += [found[0]] if carries else []
            position = found.end()
        pattern += re.escape(line[position:]) + (r"(?:[^\n]*\n)+?" if open_ended else r"\n")
    found = re.fullmatch(pattern, "".join(line + "\n" for line in tidy(output.splitlines())))
    return found and dict(zip(carried, found.groups()))
