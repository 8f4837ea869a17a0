#!/usr/bin/env python3
"""Tests check.py: it names each planted anomaly, and agrees with a search through all orders on small random histories.

    Tests/Conformance/ListAppend/planted.py [HISTORIES]
"""

import collections
import itertools
import math
import random
import sys

sys.dont_write_bytecode = True

from check import Transaction, check  # noqa: E402


def made(text, began=0, ended=9, outcome="ok"):
    """`x+1` appends 1 to x, and `x=12` reads [1, 2]."""
    steps = [
        ("append", word[0], int(word[2])) if word[1] == "+" else ("read", word[0], [int(digit) for digit in word[2:]])
        for word in text.split()]
    return Transaction(steps, began, math.inf if outcome == "unknown" else ended, outcome)


PLANTED = [
    (set(), [made("x+1", 0, 1), made("x=1 x+2", 2, 3), made("x=12", 4, 5)]),
    # A transaction without an answer may take effect late, or never.
    (set(), [made("x+1", 0, outcome="unknown"), made("x+2", 0, outcome="unknown"), made("x=", 2, 3), made("x=1", 4, 5)]),
    ({"G0"}, [made("x+1 y+1"), made("x+2 y+2"), made("x=12 y=21")]),
    ({"G1a"}, [made("x+1", outcome="refused"), made("x=1")]),
    ({"G1b", "G-single"}, [made("x+1 x+2", outcome="unknown"), made("x=1")]),
    ({"G1c"}, [made("x+1 y=1"), made("y+1 x=1")]),
    ({"G-single"}, [made("x+1 y+1"), made("x= y=1")]),
    ({"G2"}, [made("x= y+1"), made("y= x+1")]),
    ({"G0-realtime"}, [made("x+1", 0, 1), made("x+2", 2, 3), made("x=21", 4, 5)]),
    ({"G1c-realtime"}, [made("x=1", 0, 1), made("x+1", 2, 3)]),
    ({"G-single-realtime"}, [made("x+1", 0, 1), made("x=", 2, 3), made("x=1", 4, 5)]),
    ({"G2-realtime"}, [made("x+1", 0, 1), made("y=", 2, 3), made("y+1 x="), made("x=1 y=1", 10, 11)]),
    ({"lost", "G-single-realtime"}, [made("x+1", 0, 1), made("x=", 2, 3)]),
    ({"duplicate"}, [made("x+1"), made("x=11")]),
    ({"garbage"}, [made("x=7")]),
    ({"diverging"}, [made("x+1"), made("x+2"), made("x=1"), made("x=2")]),
    ({"internal"}, [made("x+1 x=")]),
]


def random_history(dice):
    """Transactions run in some order, not always that of their times, and some of them on an older snapshot."""
    history, versions, elements = [], [{"x": [], "y": []}], itertools.count(1)
    for place in range(dice.randint(2, 5)):
        view = {key: list(value) for key, value in (dice.choice(versions) if dice.random() < 0.3 else versions[-1]).items()}
        after, steps = {key: list(value) for key, value in versions[-1].items()}, []
        for _ in range(dice.randint(1, 3)):
            key = dice.choice("xy")
            if dice.random() < 0.5:
                steps.append(("append", key, next(elements)))
                view[key].append(steps[-1][2])
                after[key].insert(len(after[key]) if dice.random() < 0.95 else 0, steps[-1][2])
            else:
                steps.append(("read", key, list(view[key])))
        began = place + dice.uniform(-3, 1.5)
        outcome = dice.choices(["ok", "unknown", "refused"], [16, 3, 1])[0]
        history.append(Transaction(steps, began, math.inf if outcome == "unknown" else began + dice.uniform(0, 4), outcome))
        if dice.random() < {"ok": 0.95, "unknown": 0.5, "refused": 0.2}[outcome]:
            versions.append(after)
    return history


def has_order(rest, lists):
    """The definition: some order of the transactions respects time, and explains all answers."""
    if all(one.outcome != "ok" for one in rest):
        return True
    for transaction in rest:
        if transaction.outcome == "refused" or any(one.outcome == "ok" and one.ended < transaction.began for one in rest):
            continue
        after = dict(lists)
        for verb, key, value in transaction.steps:
            if verb == "append":
                after[key] = after[key] + [value]
            elif transaction.outcome == "ok" and after[key] != value:
                break
        else:
            if has_order([one for one in rest if one is not transaction], after):
                return True
    return False


def main(count):
    for wanted, history in PLANTED:
        assert set(check(history)) == wanted, (wanted, check(history))
    verdicts = collections.Counter()
    for seed in range(count):
        history = random_history(random.Random(seed))
        found = check(history)
        assert has_order(history, {"x": [], "y": []}) != bool(found), (seed, found, *map(str, history))
        verdicts[bool(found)] += 1
    assert min(verdicts[True], verdicts[False]) > count // 10, verdicts
    print(f"{len(PLANTED)} planted histories named; {count} random ones as the search says, {verdicts[True]} with anomalies")


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else 3000)
