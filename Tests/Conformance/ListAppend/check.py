#!/usr/bin/env python3
"""Checks histories of the list-append workload for strict serializability, by the method of Elle.

    Tests/Conformance/ListAppend/check.py HISTORY...

Each element is appended once, so a read shows the order of all appends before it. From that follow the dependencies of
transactions: write-write (ww), write-read (wr) and read-write (rw). A transaction also precedes all that began after its
answer (rt). A cycle is named as Adya names it: G0 has ww alone, G1c has wr too, G-single has one rw, and G2 has more.
With `-realtime` it needs an rt edge, so the history may still be serializable. Other anomalies need no cycle:

    garbage     an element that nobody appended      G1a   an element of a transaction that was refused
    duplicate   an element twice in a list           G1b   some of a transaction's appends without the rest
    diverging   two reads, neither a prefix          lost  an acknowledged append that a later read lacks
    internal    a read without the transaction's own appends, or against its own earlier read

Prints one example of each kind, and exits with 1 if there is any. client.py has the format of a history.
"""

import bisect
import collections
import dataclasses
import json
import math
import sys


@dataclasses.dataclass(eq=False)
class Transaction:
    """Steps are ("append", key, element) and ("read", key, elements). The outcome is ok, refused or unknown."""

    steps: list
    began: float
    ended: float = math.inf
    outcome: str = "unknown"

    def appends(self, key):
        return [value for verb, other, value in self.steps if verb == "append" and other == key]

    def __str__(self):
        steps = (f"{verb} {key} {value[-4:] if isinstance(value, list) else value}" for verb, key, value in self.steps)
        return f"[{', '.join(steps)}; {self.outcome}, {self.began} to {self.ended}]"


def read_history(paths):
    history = []
    for path in paths:
        waiting = {}
        with open(path) as file:
            # A client that was killed may have left half a line.
            for event, number, time, steps in (json.loads(line) for line in file if line.endswith("\n")):
                if event == "call":
                    waiting[number] = Transaction(steps, time)
                    history.append(waiting[number])
                else:
                    done = waiting.pop(number)
                    done.steps, done.ended, done.outcome = steps, time, event
    return history


def check(history):
    """The anomalies, as lists of examples by kind."""
    found = collections.defaultdict(list)
    writers = collections.defaultdict(dict)
    for transaction in history:
        for verb, key, value in transaction.steps:
            if verb == "append":
                writers[key][value] = transaction
    reads = collections.defaultdict(list)
    for transaction in history:
        if transaction.outcome == "ok":
            for key, elements in outer_reads(transaction, found):
                reads[key].append((transaction, elements))
    # A transaction without an answer has taken effect if any read shows an element of it.
    effective = {one for one in history if one.outcome == "ok"}
    for key in reads:
        effective.update(writers[key].get(element) for element in max((read[1] for read in reads[key]), key=len))
    graph = collections.defaultdict(set)
    for key in reads:
        order_key(key, reads[key], writers[key], effective, graph, found)
    order_by_time(history, graph)
    for component in components(graph):
        kind, cycle = classify({node: {edge for edge in graph[node] if edge[0] in component} for node in component})
        found[kind].append("".join(f"\n    {node} -{label}->" for node, label in cycle if isinstance(node, Transaction)))
    return dict(found)


def outer_reads(transaction, found):
    """The lists as the transaction found them, without its own appends."""
    own, first = collections.defaultdict(list), {}
    for verb, key, value in transaction.steps:
        if verb == "append":
            own[key].append(value)
            continue
        before = value[:len(value) - len(own[key])]
        if before + own[key] != value or first.setdefault(key, before) != before or set(before) & set(transaction.appends(key)):
            found["internal"].append(f"key {key} in {transaction}")
    return first.items()


def order_key(key, reads, writers, effective, graph, found):
    """Adds the dependencies that one key shows."""
    def depend(first, second, label):
        if first is not second:
            graph[first].add((second, label))

    witness, order = max(reads, key=lambda read: len(read[1]))
    before = sum(map(len, found.values()))
    for reader, elements in reads:
        if elements != order[:len(elements)]:
            found["diverging"].append(f"key {key} in {reader} and {witness}")
        if len(set(elements)) < len(elements):
            found["duplicate"].append(f"key {key} in {reader}")
        if not writers.keys() >= set(elements):
            found["garbage"].append(f"key {key} in {reader}")
    # Such a key has no order.
    if sum(map(len, found.values())) > before:
        return
    seen = set(order)
    for writer in dict.fromkeys(writers[element] for element in order):
        appends = writer.appends(key)
        if writer.outcome == "refused":
            found["G1a"].append(f"{witness} shows {writer}")
        shown = [element for element in order if writers[element] is writer] if len(appends) > 1 else appends
        if shown != appends[:len(shown)]:
            found["G1b"].append(f"{witness} shows {writer} out of order")
    # An append that took effect, and that no read shows, follows all that were read.
    later = [writer for element, writer in writers.items() if element not in seen and writer in effective]
    last_reader = max((reader for reader, elements in reads if len(elements) == len(order)), key=lambda one: one.began)
    for writer in later:
        if writer.ended < last_reader.began:
            found["lost"].append(f"{writer} is missing in {last_reader}")
        if order:
            depend(writers[order[-1]], writer, "ww")
    for first, second in zip(order, order[1:]):
        depend(writers[first], writers[second], "ww")
    for reader, elements in reads:
        if elements:
            writer = writers[elements[-1]]
            depend(writer, reader, "wr")
            if writer.appends(key)[-1] != elements[-1]:
                found["G1b"].append(f"{reader} shows a part of {writer}")
        for writer in [writers[order[len(elements)]]] if len(elements) < len(order) else later:
            depend(reader, writer, "rw")


def order_by_time(history, graph):
    """The answers form a chain of numbered nodes, which stands for all pairs of transactions."""
    answered = sorted((one for one in history if one.outcome == "ok"), key=lambda one: one.ended)
    ends = [one.ended for one in answered]
    for number, transaction in enumerate(answered):
        graph[transaction].add((number, "rt"))
        graph[number].add((number + 1, "rt"))
    for transaction in history:
        if count := bisect.bisect_left(ends, transaction.began):
            graph[count - 1].add((transaction, "rt"))


def components(graph):
    """The strongly connected components of more than one node, by Kosaraju's two searches."""
    finished, seen, reverse = [], set(), collections.defaultdict(list)
    for root in list(graph):
        stack = [] if root in seen else [(root, iter(graph[root]))]
        seen.add(root)
        while stack:
            node, edges = stack[-1]
            for target, _ in edges:
                reverse[target].append(node)
                if target not in seen:
                    seen.add(target)
                    stack.append((target, iter(graph.get(target, ()))))
                    break
            else:
                finished.append(stack.pop()[0])
    for root in reversed(finished):
        members = [root] if root in seen else []
        seen.discard(root)
        for node in members:
            for source in reverse[node]:
                if source in seen:
                    seen.remove(source)
                    members.append(source)
        if len(members) > 1:
            yield set(members)


def classify(graph):
    """The gravest kind of cycle in a component, and one such cycle."""
    def only(labels):
        return {node: {edge for edge in edges if edge[1] in labels} for node, edges in graph.items()}

    for suffix, time in (("", set()), ("-realtime", {"rt"})):
        # The labels that a cycle may have, the one that it must have, and those of the way back.
        for kind, labels, first, back in (
            ("G0", {"ww"}, "ww", {"ww"}), ("G1c", {"ww", "wr"}, "wr", {"ww", "wr"}),
            ("G-single", {"ww", "wr", "rw"}, "rw", {"ww", "wr"}), ("G2", {"ww", "wr", "rw"}, "rw", {"ww", "wr", "rw"}),
        ):
            part, ways = only(labels | time), only(back | time)
            for component in components(part):
                for node in component:
                    for target, label in part[node]:
                        if label == first and target in component and (way := path(ways, target, node)):
                            return kind + suffix, [(node, label), *way]
    raise AssertionError("time alone makes no cycle")


def path(graph, start, goal):
    """A shortest one, as nodes with the labels of their edges."""
    came, queue = {start: None}, [start]
    for node in queue:
        for target, label in graph[node]:
            if target not in came:
                came[target] = (node, label)
                queue.append(target)
        if goal in came:
            steps = [came[goal]]
            while came[steps[-1][0]]:
                steps.append(came[steps[-1][0]])
            return steps[::-1]
    return None


def main(paths):
    if not paths or paths[0].startswith("-"):
        print(__doc__)
        return 64
    history = read_history(paths)
    outcomes = collections.Counter(transaction.outcome for transaction in history)
    print(", ".join(f"{outcomes[outcome]} {outcome}" for outcome in ("ok", "unknown", "refused")))
    found = check(history)
    for kind, examples in sorted(found.items()):
        print(f"{kind}: {len(examples)}, such as {examples[0]}")
    if not found:
        print("strictly serializable")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
