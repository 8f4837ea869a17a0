"""The tutorials, on hosts of either kind. `hosts` has `terminal(NAME)` and `destroy(NAME)`."""

import re

from package import PROJECT
from reader import Reader, expect, wait_for
from shop import COPIES, compose


def readme(hosts):
    """The two examples of the first screen, which show no output."""
    with open(PROJECT + "/README.md", encoding="utf-8") as file:
        (launch, call, count, metrics), (apply, join, check) = (
            block.splitlines() for block in re.findall(r"```sh\n(.*?)```", file.read(), re.DOTALL))

    def says(host, line, text):
        wait_for(f"{text!r} from `{line}`", lambda: text in hosts.terminal(host).type(line)[1])

    hosts.terminal("a").type(launch)
    says("a", call, "Directory listing")
    expect(hosts.terminal("a").type(call.replace("client", "other"))[1], "refused")
    expect(hosts.terminal("a").type(count)[1].split(), "1")
    says("a", metrics, 'tcp_open_total{direction="inbound"')

    hosts["a"].write("shop/compose.yaml", compose(COPIES))
    token = re.findall(r"\w{5}(?:-\w+){3,}", hosts.terminal("a").type("cd shop && " + apply)[1])[-1]
    for host in "bc":
        expect(hosts.terminal(host).type(re.sub(r"\S+…", token, join))[1], f"as host {host},")
    for host in "abc":
        says(host, "curl -sS -m 5 localhost:8080", "Orders")
    says("c", check, "shop/db: waits for mesh hosts drain a --off")


def first_program(hosts, reader):
    reader.block("python3 -m http.server")
    # Python starts slowly on a busy or emulated machine, and an early call would add a refusal to the page's `mesh why`.
    sockets = "mesh exec web -- cat /proc/net/tcp /proc/net/tcp6"
    wait_for("the server to listen", lambda: re.search(rf":{8080:X} 0+:0+ 0A ", reader.terminal("a").type(sockets)[1]))
    reader.section(fails="--name other")


def first_app(hosts, reader):
    reader.section()


def three_hosts(hosts, reader):
    """Goes on from the first application, as the page does."""
    Reader("start/first-app", hosts.terminal).section()
    for heading in ("Join two machines", "Ask what a loss would cost"):
        reader.section(heading)
    hosts.destroy("a")
    reader.section("Lose a host")
