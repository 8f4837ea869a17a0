"""The names and addresses for which the trial's name server behaves in each way."""

# `silent` never answers, `slow` answers late, and `truncated` answers only by TCP.
BEHAVIORS = ("healthy", "silent", "slow", "truncated", "failing", "refusing", "missing")
TYPES = {"A": 1, "PTR": 12, "MX": 15, "TXT": 16, "SRV": 33}


def name(behavior: str, number: int) -> str:
    return f"n{number}.{behavior}.example.org"


def address(behavior: str, number: int) -> str:
    """Returns an address whose reverse name has the behavior. No packet is ever sent to it."""
    return f"198.51.100.{number % 256}" if behavior == "silent" else f"203.0.113.{BEHAVIORS.index(behavior)}"


def behavior_of(labels: list[str]) -> str:
    if labels[-5:] == ["100", "51", "198", "in-addr", "arpa"]:
        return "silent"
    if labels[-5:] == ["113", "0", "203", "in-addr", "arpa"]:
        return BEHAVIORS[int(labels[0])]
    return labels[1] if labels[2:] == ["example", "org"] and labels[1] in BEHAVIORS else "missing"
