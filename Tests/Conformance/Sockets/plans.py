"""The cases of `--brief` and of `--long`."""

from collections.abc import Iterable, Sequence
from itertools import product

from cases import DATAPATHS, FAULTS, Case
from scripts import FIRST_WIDE_SEED, KINDS, LARGE, OPTIONS, PATHS, REPRODUCTIONS, STREAMS

# The seeds above 41 were chosen for large messages or urgent data.
FAST_SEEDS = (*range(42), 49, 63, *range(200, 256))
SLOW_SEEDS = (*range(20), *range(27, 31), 44, 47, 49, 61, 71, 99, 112, *range(200, 228))

# Each kind of script and each setting occurs at least once. The cases that take longest come first.
BRIEF = """
    38 hosts veth
    dns-all publish veth
    1004 egress slirp
    exit-down publish veth slow
    exit-up hosts slirp slow
    99 egress veth slow large=6000000
    trickle-down publish veth upgrade-server
    trickle-up hosts slirp upgrade-client
    0 same veth user
    0 hosts veth loss
    61 managed slirp slow
    stopped-down managed veth remote
    31 egress slirp
    3 hosts veth ipv6
    4 same slirp
    18 publish veth
    32 managed veth ipv6
    5 same veth image
    5 hosts slirp old-server
    6 egress veth user
    7 same veth
    21 publish slirp ipv6
    8 same veth old-client
    3 same veth old-server
    9 managed slirp image
    11 hosts veth old-client
    11 egress slirp
    12 hosts slirp
    13 publish veth
    rejected-up egress veth
    aborted-down same slirp
    udp-steady hosts veth
    udp-quic managed veth
    udp-quic hosts slirp
    udp-server-pktinfo publish slirp
    udp-server-device publish veth
    udp-v6only-device publish veth ipv6
    tcp-server-device same slirp
    tcp-client-device egress veth
    udp-early-any publish veth
    udp-early-loopback publish slirp
    trickle-up same veth kill-client
    trickle-down same veth kill-server
    flood-up hosts veth kill-server
    trickle-down managed veth kill-gateway
    trickle-up egress veth kill-client-stack
    flood-down same slirp kill-client-stack
"""


def combine(
    names: Iterable[object],
    settings: Iterable[str] = (),
    paths: Sequence[str] = PATHS,
    datapaths: Sequence[str] = DATAPATHS,
    large: int = LARGE,
) -> list[Case]:
    chosen = frozenset(settings)
    cases = (
        Case(str(name), path, datapath, chosen, large) for name, path, datapath in product(names, paths, datapaths)
    )
    return [case for case in cases if case.is_possible]


def brief() -> list[Case]:
    return [Case.parse(line) for line in BRIEF.strip().splitlines()]


def seeds() -> list[Case]:
    return combine([99], ["slow"], large=6_000_000) + combine(SLOW_SEEDS, ["slow"]) + combine(FAST_SEEDS)


def reproductions() -> list[Case]:
    return combine(REPRODUCTIONS, ["slow"]) + combine(REPRODUCTIONS)


def options() -> list[Case]:
    names = [*OPTIONS, *range(FIRST_WIDE_SEED, FIRST_WIDE_SEED + 56)]
    return combine(names) + [case for case in combine(names, ["ipv6"]) if case.script.kind.endswith("options")]


def faults() -> list[Case]:
    return [case for fault in FAULTS for case in combine(STREAMS, [fault])]


def each_kind(*settings: str) -> list[Case]:
    return [case for setting in settings for case in combine(range(len(KINDS)), [setting])]


def conditions() -> list[Case]:
    return each_kind("loss", "ipv6", "image", "user", "remote")


def release() -> list[Case]:
    sides = ("old-client", "old-server")
    return each_kind(*sides) + [case for side in sides for case in combine(range(len(KINDS)), [side, "0.3.0"])]


LONG = {
    "seeds": seeds,
    "reproductions": reproductions,
    "options": options,
    "faults": faults,
    "conditions": conditions,
    "release": release,
}
