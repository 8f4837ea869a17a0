"""The pages of a site, its rules, and generated request targets. Each character of a target stands for one byte."""

import random
from typing import NamedTuple
from urllib.parse import quote

RULES = ["GET /public/*", "GET /open.txt", "* /café/*", "GET /shop/*/info.txt", "GET /shop/*/items/*"]
ALLOWED = (
    "/open.txt",
    "/public/page.txt",
    "/public/deep/page.txt",
    "/public/a b.txt",
    "/public/crème brûlée.txt",
    "/public/日本語.txt",
    "/public/100%.txt",
    "/public/a+b..c.txt",
    "/café/menu.txt",
    "/shop/7/info.txt",
    "/shop/a b/items/page.txt",
)
DENIED = (
    "/secret.txt",
    "/secret/page.txt",
    "/secret/public/page.txt",
    "/index.html",
    "/public.txt",
    "/public2/page.txt",
    "/Public/page.txt",
    "/open.txt.bak",
    "/shop/info.txt",
    "/shop/7/8/info.txt",
    "/shop/7/card.txt",
    "/shop/items/page.txt",
    # These match a rule only in the decoded reading.
    "/open.txt;x",
    "/public;x/page.txt",
    "/public\\page.txt",
)

STARTS = (
    *(["public"], ["public"], ["public"], ["public", "deep"], ["public", "none"], ["open.txt"], ["caf%C3%A9"]),
    *(["secret"], ["shop", "a%20b", "items"], [], []),
)
PARENTS = (
    *("%2e%2e", ".%2E", "%2e.", "..;", "..;x=1", "%2e%2e;", "..%3b", ";/..", ".;.", "...", "....", "%252e%252e"),
    *("%%32%65%%32%65", "%c0%ae%c0%ae", "\xc0\xae\xc0\xae", "%u002e%u002e", "%ef%bc%8e%ef%bc%8e", "%e2%80%a5"),
    *("..%00", "..%20", "%20..", ".%09.", ".\t.", "..%0a", ".%ff.", ".\xff.", "..\xa0", "..\x85", "x;%2f..%2f.."),
    *("x%3f/../..", "x%23/../..", "x;\\..\\..", "x%2fy/../.."),
)
SLASHES = ("//", "/./", "/%2e/", "\\", "/\\", "%2f", "%2F", "%5c", "%252f", "%255c", ";/", ";x/", "/;/", "%c0%af")
PREFIXES = (
    *("http://server", "HTTP://server", "http://server:80", "http://user@server", "http://public", "http:/", "http:"),
    *("http://server?", "http://server#", "http://server\\", "http://", "//server", "/", " ", "\t", "*", "."),
)
SUFFIXES = (
    *("?", "?x=1", "?/public/", "?/../../public/page.txt", "#", "#/../../public/page.txt", ";x", ";/../open.txt"),
    *("/", "/.", "/..", "%00", "%20", " ", "\t", "%3f", " /public/page.txt", "\xa0/public/", " HTTP/1.1"),
)
NOISE = " \t\r\n\v\f\0\x1c\x7f\x85\xa0\xad\xff%;#?\\.:@+"


class Site(NamedTuple):
    allowed: tuple[str, ...]
    denied: tuple[str, ...]
    starts: tuple[list[str], ...]


BY_ACCEPTS = Site(ALLOWED, DENIED, STARTS)
# A deny rule has to recognize every spelling of a page's own path, so most of these targets don't climb.
BY_POLICY = Site(
    (
        *("/open.txt", "/public/page.txt", "/public/a b.txt", "/public/100%.txt", "/café/menu.txt"),
        *("/secret2/page.txt", "/shop/7/info.txt", "/shop/card.txt", "/shop/7/8/card.txt"),
    ),
    (
        *(*DENIED[:4], "/open.txt.bak", "/public/deep/page.txt", "/public/日本語.txt", "/public/a+b..c.txt"),
        *("/Été/a b.txt", "/shop/7/card.txt", "/shop/a b/card.txt"),
    ),
    STARTS + (["public"],) * 5 + ([],) * 24,
)
DENY_RULES = [
    *("GET /secret.txt", "* /secret/*", "GET /index.html", "GET /", "GET /open.txt.bak", "GET /public/deep/*"),
    *("GET /public/日本語.txt", "GET /public/a+b..c.txt", "* /Été/*", "GET /shop/*/card.txt"),
]


def spell(site: Site, draw: random.Random) -> str:
    """Enters a directory, climbs out of it, and names a page. Most targets have few oddities, so that they work."""
    rate = draw.choice((0.05, 0.15, 0.3))

    def vary(plain: str, others: tuple[str, ...], weight: float = 1) -> str:
        return draw.choice(others) if draw.random() < rate * weight else plain

    def spell_name(name: str) -> str:
        index = draw.randrange(len(name))
        escapes = (form.format(ord(name[index])) for form in ("%{:02x}", "%{:02X}", "%25{:02x}"))
        return vary(name, (name.upper(), *(name[:index] + escape + name[index + 1 :] for escape in escapes)))

    is_allowed = draw.random() < 0.2
    page = draw.choice(site.allowed if is_allowed else site.denied)
    start = [] if is_allowed else draw.choice(site.starts)
    names = vary(quote(page, "/;\\+"), (quote(page), page.encode().decode("latin-1"))).split("/")[1:]
    first, *segments = [*start, *(vary("..", PARENTS, 3) for _ in start), *map(spell_name, names)]
    path = vary("/", SLASHES, 0.3) + first + "".join(vary("/", SLASHES) + segment for segment in segments)
    target = vary("", PREFIXES, 0.5) + path + vary("", SUFFIXES)
    index = draw.randrange(len(target) + 1)
    return target[:index] + vary("", tuple(NOISE), 0.5) + target[index:]


def generate(site: Site, seed: int, count: int) -> list[str]:
    draw = random.Random(seed)
    targets = dict.fromkeys(quote(page, "/;\\") for page in site.denied)
    while len(targets) < count:
        targets[spell(site, draw)] = None
    return list(targets)
