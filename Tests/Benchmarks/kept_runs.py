"""Runs that are kept in kept-runs.json, and the newest one beside them.

A ratio of one run may say more of the peer on that day, or of the machine, than of the mesh. So what is quoted
should hold in runs of different days and processors, and where a run differs from those before it, both sides of
the ratio are shown."""

import datetime
import json
import os
from statistics import median

FILE = os.path.join(os.path.dirname(os.path.realpath(__file__)), "kept-runs.json")
KEPT_MAXIMUM = 12
SHOWN_MAXIMUM = 4
# A ratio that is so many times another's has another cause than chance.
REMARKABLE = 1.4
# Shares of all processors' time that others took.
NOISY = 0.1


def is_noisy(run):
    return max(run.get("foreign") or 0, run.get("stolen") or 0) > NOISY


def load(path=FILE):
    try:
        with open(path) as file:
            return json.load(file)
    except FileNotFoundError:
        return []


def record(summary, date=None):
    """What is kept of a run: its machine, its ratios, and the two medians behind each."""
    meta = summary["meta"]
    return {
        "date": date or datetime.date.today().isoformat(), "commit": meta["commit"],
        "processor": meta["model"], "processors": meta["processors"], "kernel": meta["kernel"],
        "congestion": meta["congestion"], "rounds": meta["rounds"], "seconds": meta["seconds"],
        "foreign": summary["foreign"], "stolen": summary["stolen"],
        "figures": [
            {key: line[key] for key in ("figure", "path", "against", "unit", "n", "parts")}
            | {"value": round(line["value"], 3)}
            for line in summary["goals"]
        ],
    }


def keep(run, path=FILE):
    """Adds a run, in a line of its own for each figure, so that changes can be read. The oldest ones go."""
    runs = [*load(path), run][-KEPT_MAXIMUM:]

    def text(one):
        head = ", ".join(f"{json.dumps(key)}: {json.dumps(one[key])}" for key in one if key != "figures")
        figures = ",\n".join(f"  {json.dumps(figure, ensure_ascii=False)}" for figure in one["figures"])
        return f'{{{head}, "figures": [\n{figures}]}}'

    with open(f"{path}.new", "w") as file:
        file.write("[" + ",\n".join(map(text, runs)) + "]\n")
    os.replace(f"{path}.new", path)


def name(figure):
    return figure["figure"], figure["path"], figure["against"]


def rows(kept, run):
    """A table of ratios: the newest kept runs that have one of this run's figures, this run, and the median of all quiet ones."""
    wanted = {name(figure) for figure in run["figures"]}
    columns = [one for one in kept if wanted & {name(figure) for figure in one["figures"]}][-SHOWN_MAXIMUM:]
    columns.append(run)
    head = ["run", "path", "against"]
    table = [
        head + [one["date"] for one in columns],
        ["commit", "", ""] + [str(one["commit"]) for one in columns],
        ["processors", "", ""] + [f"{one['processors']} × {one['processor']}" for one in columns],
        ["kernel, congestion control", "", ""] + [f"{one['kernel']}, {one['congestion']}" for one in columns],
        ["taken by others"] + ["", ""] + [
            f"{max(one['foreign'] or 0, one['stolen'] or 0):.0%}{' NOISY' if is_noisy(one) else ''}"
            for one in columns],
    ]
    for row, title in zip(table, ("median (runs)", "", "", "", "")):
        row.append(title)
    for figure in run["figures"]:
        values = [{name(other): other for other in one["figures"]}.get(name(figure)) for one in columns]
        table.append([*name(figure)] + [
            f"{value['value']:.2f} {value['unit']}".replace(" ×", "×") if value else "–" for value in values])
        quiet = [other["value"] for one in (*kept, run) if not is_noisy(one) for other in one["figures"] if name(other) == name(figure)]
        table[-1].append(f"{median(quiet):.2f} ({len(quiet)})" if quiet else "–")
    return table


def remarks(kept, run):
    """Ratios that are far from those of the run before, and which of the two sides has changed."""
    found = []
    for figure in run["figures"]:
        before = [
            (one, other) for one in kept for other in one["figures"] if name(other) == name(figure)][-1:]
        for one, other in before:
            low, high = sorted((figure["value"], other["value"]))
            if figure["unit"] == "×" and low > 0 and high / low >= REMARKABLE:
                found.append(
                    f"!! {figure['figure']}, {figure['path']} over {figure['against']}: {figure['value']:.2f}×"
                    f" ({' over '.join(figure['parts'])}), and {other['value']:.2f}×"
                    f" ({' over '.join(other['parts'])}) on {one['date']}.")
    return found
