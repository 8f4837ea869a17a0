"""The scripts that a client and a server play: those that a seed draws, and those that have a name.

A step is the name of a method of the actor (tcp_steps.py, udp_steps.py) and its arguments.
"""

import random
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import zones

# A life is the steps of one process. A second life of a side is a restart.
Life = list[list[Any]]
Pick = Callable[[list[Any]], Any]

PATHS = ("same", "hosts", "egress", "publish", "managed")
LARGE = 1_500_000
KINDS = (
    *("last", "last", "last", "reset", "refuse", "half", "gone", "urgent", "idle"),
    *("many", "backlog", "udp", "restart", "udp-restart"),
)
# From this seed on, scripts also have socket options and DNS traffic.
FIRST_WIDE_SEED = 1000
WIDE_KINDS = (*KINDS, *["udp-options"] * 7, *["tcp-options"] * 3, *["dns"] * 4)

# These options don't change what any script observes on the kernel.
NEUTRAL_TCP_OPTIONS = ("nodelay", "reuseport", "tos", "ttl", "freebind", "maxseg", "user-timeout")
TCP_OPTIONS = (*NEUTRAL_TCP_OPTIONS, "device", "cork", "small-buffers", "notsent-lowat")
TCP_SERVER_OPTIONS = (*TCP_OPTIONS, "dualstack", "v6only", "defer-accept", "fastopen")
TCP_CLIENT_OPTIONS = (*TCP_OPTIONS, "no-port", "fastopen-connect")
UDP_OPTIONS = ("pktinfo", "device", "connected", "recverr", "reuseport", "segment", "gro", "dont-fragment", "tos")
UDP_SERVER_OPTIONS = (*UDP_OPTIONS, "dualstack", "v6only")


@dataclass(frozen=True)
class Script:
    kind: str
    server: list[Life]
    client: list[Life]
    paths: tuple[str, ...] = PATHS

    @property
    def sides(self) -> dict[str, list[Life]]:
        return {"server": self.server, "client": self.client}

    def has_step(self, side: str, name: str) -> bool:
        return any(step[0] == name for life in self.sides[side] for step in life)

    def options(self, side: str) -> set[str]:
        return {name for life in self.sides[side] for step in life if step[0] == "use_options" for name in step[1:]}

    @property
    def is_udp(self) -> bool:
        return self.kind.startswith("udp")


def draw(seed: int, large: int = LARGE) -> Script:
    """Kinds take turns, so that any 14 seeds in a row have them all, or 28 of the wide seeds. Everything else is drawn.

    A seed names its script permanently. Never add, remove or reorder a draw, even one whose result is unused.
    """
    pick: Pick = random.Random(seed).choice
    if seed < FIRST_WIDE_SEED:
        return draw_plain(KINDS[seed % len(KINDS)], pick, large)
    kind = WIDE_KINDS[seed % len(WIDE_KINDS)]
    if kind == "udp-options":
        return udp_with_options(draw_some(UDP_SERVER_OPTIONS, pick), draw_some(UDP_OPTIONS, pick), pick([2, 10, 40]))
    if kind == "tcp-options":
        options = draw_some(TCP_SERVER_OPTIONS, pick), draw_some(TCP_CLIENT_OPTIONS, pick)
        return tcp_with_options(*options, pick([1, 3000, 200_000]))
    if kind == "dns":
        kinds = draw_some(tuple(zones.TYPES), pick) or [pick(list(zones.TYPES))]
        asked = [(behavior, pick(list(zones.TYPES))) for behavior in zones.BEHAVIORS if behavior not in LATE]
        return lookups(pick([20, 50, 150]), kinds, pick([0, 0.01]), asked)
    script = draw_plain(kind, pick, large)
    if script.is_udp:
        return script
    server = ["use_options", *draw_some((*NEUTRAL_TCP_OPTIONS, "device", "dualstack"), pick)]
    client = ["use_options", *draw_some(NEUTRAL_TCP_OPTIONS, pick)]
    return Script(kind, [[server, *life] for life in script.server], [[client, *life] for life in script.client])


def draw_some(names: tuple[str, ...], pick: Pick) -> list[str]:
    return [name for name in names if pick([True, False, False])]


def udp_with_options(server: list[str], client: list[str], count: int = 10) -> Script:
    serving: Life = [["use_options", *server], ["echo_with_options"], ["stay"]]
    asking: Life = [["use_options", *client], ["ask_with_options", 4, count], ["ask_closed_port"]]
    return Script("udp-options", [serving], [asking])


def tcp_with_options(server: list[str], client: list[str], size: int = 200_000) -> Script:
    serving: Life = [["use_options", *server], ["listen", 16], ["accept"], ["take", size], ["write", size], ["close"]]
    asking: Life = [["use_options", *client], ["connect"], ["write", size], ["read", size, 0]]
    return Script("tcp-options", [serving], [asking])


# The lookups of these behaviors run in the background.
LATE = ("silent", "slow")


def lookups(silent: int, kinds: list[str], pause: float, asked: list[tuple[str, str]]) -> Script:
    """Both sides do the same, so that every path has a side behind a sidecar."""
    steps: Life = [["look_up", *question] for question in asked]
    life: Life = [["start_lookups", silent, kinds, pause], ["sleep", 0.5], *steps, ["finish_lookups"]]
    return Script("dns", [life], [life])


def draw_plain(kind: str, pick: Pick, large: int) -> Script:
    size = pick([1, 3000, 200_000, large])
    small = pick([1, 200, 3000])
    one, two = draw_pair(kind, pick, size, small)
    if pick([True, False]):
        one, two = two, one
    server: list[Life] = [[["listen", 16], ["sleep", pick([0, 0, 1.5])], ["accept"], *one]]
    client: list[Life] = [[["connect"], *two]]
    if kind in ("many", "backlog"):
        server, client = draw_crowd(kind, pick, small)
    elif kind == "udp":
        server, client = draw_datagrams(pick)
    elif kind == "restart":
        server, client = draw_restart(pick, small)
    elif kind == "udp-restart":
        first: Life = [["bind"], ["echo", 2], pick([["exit"], ["kill"]])]
        server = [first, [["sleep", pick([0, 1])], ["bind"], ["echo", 99]]]
        client = [[["aim"], ["ask", 8, 20], ["ask", 9, 1], ["ask", 10, 60], ["burst", 3], ["stay"]]]
    return Script(kind, server, client)


def draw_pair(kind: str, pick: Pick, size: int, small: int) -> tuple[Life, Life]:
    """Draws the steps at the two ends of one connection. Either end may become the server."""
    leave = pick([[["exit"]], [["kill"]], [["close"], ["exit"]], [["close"], ["stay"]], [["shut"], ["read", 0, 0]]])
    late = [["sleep", pick([0, 0, 0.5, 3])]]
    fork = pick([[], [], [["fork"]]])
    rate = pick([0, 500_000])
    # With these steps both sides know of the connection before anything ends it.
    one: Life = [["take", 1]]
    two: Life = [["write", 1]]
    if kind == "last":
        one, two = pick([(one, two), ([], [])])
        one = [*one, *fork, ["write", size], *leave]
        two = [*two, *late, ["read", size, rate]]
    elif kind == "reset":
        written = pick([0, small, size])
        one += [["write", written], ["sleep", pick([0, 0.5])], ["linger"], ["close"], pick([["exit"], ["stay"]])]
        two += [*late, ["read", written, rate]]
    elif kind == "refuse":
        # The request stays unread, which turns the close into a reset.
        one += [["sleep", 0.3], ["write", small], ["close"], pick([["exit"], ["stay"]])]
        two = [["write", pick([200, 3000, 20_000_000])], ["read", small, 0]]
    elif kind == "half":
        one = [["read", small, 0], *late, ["write", size], *leave]
        two = [["write", small], ["shut"], ["read", size, rate]]
    elif kind == "gone":
        one += pick([[["exit"]], [["kill"]], [["close"], ["stay"]]])
        two += [*late, ["probe", pick([1, 50_000])]]
    elif kind == "urgent":
        inline = pick([0, 1])
        one += [["urgent", small], ["take", 1]]
        two = [["inline", inline], *two, ["take", 2 * small + inline, False], ["write", 1], ["stay"]]
    elif kind == "idle":
        one += [["keepalive"], ["sleep", 4], ["write", small], *leave]
        two += [["keepalive"], ["read", small, 0]]
    return one, two


def draw_crowd(kind: str, pick: Pick, small: int) -> tuple[list[Life], list[Life]]:
    if kind == "many":
        calls, together, backlog, pause = 60, 1, 64, 0
    else:
        calls = pick([6, 12])
        together, backlog, pause = calls, 1, pick([2, 13])
    server: Life = [["listen", backlog], ["sleep", pause], ["serve", calls, small], pick([["exit"], ["stay"]])]
    return [server], [[["calls", calls, together, small]]]


def draw_datagrams(pick: Pick) -> tuple[list[Life], list[Life]]:
    questions = [["ask", pick([0, 1, 1472, 1473, 9000, 65507]), 1] for _ in range(3)]
    burst = pick([1, 20, 60])
    client: Life = [["aim"], ["ask", 8, 20], *questions, ["burst", burst], pick([["exit"], ["stay"]])]
    return [[["bind"], ["echo", 4], ["gather", burst]]], [client]


def draw_restart(pick: Pick, small: int) -> tuple[list[Life], list[Life]]:
    talk: Life = [["listen", 16], ["accept"], ["take", 1], ["write", small]]
    end = pick([["exit"], ["kill"]])
    call: Life = [["connect"], ["write", 1], ["read", small, 0], ["close"]]
    client = pick([[[*call, ["sleep", 1], *call]], [[*call, ["sleep", 1], end], call]])
    return [[*talk, end], [*talk, ["close"], ["stay"]]], client


def both_directions(kind: str, writer: Life, reader: Life) -> dict[str, Script]:
    def script(server: Life, client: Life) -> Script:
        return Script(kind, [[["listen", 16], ["accept"], *server]], [[["connect"], *client]])

    return {f"{kind}-up": script(reader, writer), f"{kind}-down": script(writer, reader)}


def steady_senders(count: int) -> Script:
    # During a pause before the bind the sidecar runs already, and its datagrams are refused.
    restarts: list[Life] = [[["sleep", pause], ["bind"], ["hear", count, 1], ["exit"]] for pause in (0, 0.5, 0.2)]
    first: Life = [["bind"], ["hear", count, 30], ["exit"]]
    return Script("udp-steady", [first, *restarts], [[["send_steadily", count]]])


def early_clients(is_loopback: bool) -> Script:
    server: Life = [["await_clients"], ["sleep", 2], ["bind", is_loopback], ["echo_all"]]
    # A server outside the mesh can't be reached at its loopback address.
    paths = tuple(path for path in PATHS if path != "egress" or not is_loopback)
    return Script("udp-early", [server], [[["ask_early", 8]]], paths)


# These scripts need no fault. The kernel's run gives their right result.
REPRODUCTIONS: dict[str, Script] = {
    **both_directions("exit", [["take", 1], ["write", 8_000_000], ["exit"]], [["write", 1], ["read", 8_000_000, 0]]),
    # The peer of a blocked writer resets after a second, with or without an answer. The writer has five more.
    **both_directions(
        "rejected",
        [["limit_wait", 6], ["write", 20_000_000], ["read", 200, 0]],
        [["take", 1], ["sleep", 1], ["write", 200], ["close"], ["stay"]],
    ),
    **both_directions(
        "aborted",
        [["limit_wait", 6], ["write", 20_000_000], ["read", 0, 0]],
        [["take", 1], ["sleep", 1], ["linger"], ["close"], ["stay"]],
    ),
    "stopped-down": Script(
        "stopped",
        [[["listen", 16], ["accept"], ["take", 1], ["await_stop"], ["write", LARGE], ["exit"]]],
        [[["connect"], ["write", 1], ["read", LARGE, 500_000]]],
        ("managed",),
    ),
    "udp-steady": steady_senders(8),
    "udp-early-any": early_clients(False),
    "udp-early-loopback": early_clients(True),
}

# Both sides keep their sockets open, so that neither learns of the fault from the other's exit.
OUTLAST: Life = [["await_fault"], ["stay"]]

# A fault strikes these scripts in mid-stream. A trickle leaves all buffers empty, so that a socket that is merely
# closed sends a FIN. A flood keeps them full, so that the writer is blocked when the fault strikes.
STREAMS: dict[str, Script] = {
    **both_directions("trickle", [["stream", 1000, 0.02], *OUTLAST], [["follow", 0], *OUTLAST]),
    **both_directions("flood", [["stream", 65536, 0], *OUTLAST], [["follow", 200_000], *OUTLAST]),
}

# Each option by itself, the options of a QUIC program, and each kind of answer for each type of record.
QUIC = ["pktinfo", "segment", "gro", "dont-fragment", "tos"]
OPTIONS: dict[str, Script] = {
    **{f"udp-server-{name}": udp_with_options([name], ["connected"]) for name in UDP_SERVER_OPTIONS},
    **{f"udp-client-{name}": udp_with_options([], [name]) for name in UDP_OPTIONS},
    **{f"tcp-server-{name}": tcp_with_options([name], []) for name in TCP_SERVER_OPTIONS},
    **{f"tcp-client-{name}": tcp_with_options([], [name]) for name in TCP_CLIENT_OPTIONS},
    "udp-quic": udp_with_options([*QUIC, "dualstack"], QUIC, 40),
    "udp-v6only-device": udp_with_options(["v6only", "device", "pktinfo"], ["connected"]),
    "tcp-v6only-device": tcp_with_options(["v6only", "device"], []),
    "dns-all": lookups(
        50, list(zones.TYPES), 0, [(each, kind) for each in zones.BEHAVIORS if each not in LATE for kind in zones.TYPES]
    ),
}

NAMED = REPRODUCTIONS | STREAMS | OPTIONS


def find(name: str, large: int) -> Script:
    """Returns the script of a seed or a name, as the actors play it."""
    script = NAMED[name] if name in NAMED else draw(int(name), large)
    if script.kind != "refuse":
        return script
    # A drawn pause of 0.3 s lets the request arrive before the close. A busy machine may need longer.
    sides = {side: [awaiting_request(life) for life in lives] for side, lives in script.sides.items()}
    return Script(script.kind, **sides)


def awaiting_request(life: Life) -> Life:
    if ["close"] not in life:
        return life
    index = life.index(["sleep", 0.3])
    return [*life[:index], ["await_bytes"], *life[index:]]
