"""The shop of docs/start/first-app.md, which runs before each bad day begins."""

from pages import File, Page

COPIES = "x-mesh: {copies: 2}\n"


def compose(top="", web="", db="", services=""):
    """The page's file, with further lines at its top, in its two services, and among its services."""
    text = next(step.text for step in Page("start/first-app").steps() if isinstance(step, File))
    return top + text.replace("  web:\n", "  web:\n" + web).replace("  db:\n", services + "  db:\n" + db)


def join(hosts, names, rights="--managers"):
    token = hosts["a"].run(f"mesh invite --hosts {len(names)} {rights}").split()[-1]
    for name in names:
        hosts[name].run(f"mesh join {token}")


def open_shop(hosts, text, others="", rights="--managers"):
    """Runs the file on a, with one order, and has a's terminal in its directory. A copy is on the first of the other hosts."""
    a = hosts["a"]
    a.write("shop/compose.yaml", text)
    a.terminal().type("cd shop")
    a.run("cd shop && mesh apply")
    a.until("curl -sS -m 5 localhost:8080", "Orders")
    a.run("curl -sS -d apples localhost:8080")
    if others:
        join(hosts, others[:1], rights)
        if "copies" in text:
            a.until("mesh volume list", f"{others[0]} (")
    if others[1:]:
        join(hosts, others[1:], rights)
    for name in others:
        hosts[name].until("curl -sS -m 5 localhost:8080", "Orders: apples")
