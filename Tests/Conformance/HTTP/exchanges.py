"""Plays generated episodes at a `tcp` port and at an `http` port, and compares what both ends observe."""

import random
from collections import Counter

from episodes1 import HTTP1_EPISODES
from episodes2 import HTTP2_EPISODES
from lab import Lab
from program import Observation, Program
from scene import Scene

EPISODES = (*HTTP1_EPISODES, *HTTP2_EPISODES)


def observe(scene: Scene, seed: str) -> list[Observation]:
    draw = random.Random(seed)
    (episode,) = draw.choices([episode for episode, _ in EPISODES], [weight for _, weight in EPISODES])
    program = Program(scene)
    try:
        return episode(program, draw)
    except Exception as error:
        error.add_note(f"in the episode {episode.__name__} with the seed {seed}")
        raise
    finally:
        program.finish()


def compare(lab: Lab, route: str, seed: int, count: int) -> str:
    plain, inspected = (Scene(lab, route, False, protocol) for protocol in ("tcp", "http"))
    kinds: Counter[str] = Counter()
    listed: Counter[str] = Counter()
    problems = []
    try:
        while kinds.total() < count:
            name = f"{seed}-{kinds.total()}"
            oracle = plain.beside(observe, plain, name)
            for actual, expected in zip(observe(inspected, name), oracle.result(), strict=True):
                kinds[actual.kind] += 1
                if actual.seen == expected.seen:
                    continue
                if actual.listed and actual.seen == actual.listed.seen:
                    listed[actual.listed.reason] += 1
                else:
                    problems.append(f"{name} {actual.about}: {actual.seen!r:.300} instead of {expected.seen!r:.300}")
    finally:
        plain.stop(is_last=False)
        inspected.stop()
    assert not problems, "\n".join([f"{len(problems)} exchanges differ from the tcp port", *problems[:8]])
    return f"{kinds.total()} exchanges {dict(kinds)}; listed differences: {dict(listed)}"
