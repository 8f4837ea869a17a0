"""Commands, metrics and the status page report requests by caller and rule."""

import re
from collections import Counter
from pathlib import Path

from callers import OUTSIDE
from domain import peer, published, site
from world import attempt, expect, run, start, until


def expect_words(output, *words):
    expect(all(word in output for word in words), f"expected {words} in:\n{output}")


def counts(domain, metric):
    found = Counter()
    for text, value in re.findall(rf"(?m)^{metric}{{(.*)}} (\S+)$", domain.home.run("mesh metrics")):
        labels = dict(re.findall(r'(\w+)="([^"]*)"', text))
        if (labels["workload"], labels["port"]) == ("shop/api", "8080"):
            found[tuple(labels[name] for name in ("peer", "rule", "status") if name in labels)] += float(value)
    return found


def report_metrics(domain):
    """Runs before the other checks, so that the counts are exact."""
    requests = {"POST /orders": 200, "GET /items/broken": 500, "GET /private?hush": 403, "GET /items/../private": 400}
    labels = [("POST /orders", "2xx"), ("GET /items/*", "5xx"), ("none", "denied"), ("none", "invalid")]
    peer(domain.other, "api", caller="admin").expect({"DELETE /anything": 200})
    expected = Counter({("shop/admin", "any", "2xx"): 1})
    for way in domain.ways:
        way.expect(requests)
        expected.update((way.caller, *pair) for pair in labels)
    until(f"the counts {expected}", lambda: counts(domain, "mesh_http_requests_total") >= expected)
    found = counts(domain, "mesh_http_requests_total")
    expect(all(found[key] == count for key, count in expected.items()), f"expected {expected}, found {found}")
    timed = counts(domain, "mesh_http_response_seconds_count")
    expect(timed[OUTSIDE, "POST /orders"] == expected[OUTSIDE, "POST /orders", "2xx"], f"the histogram has {timed}")
    socket = domain.home.run("mesh socket shop/api")
    for text in (domain.home.run("mesh metrics"), run(f"curl -sSf --unix-socket {socket} http://localhost/metrics")):
        run("promtool check metrics", stdin=text + "\n")
        expect_words(text, "mesh_http_response_seconds_bucket")
        expect(not re.search("/private|/broken|/anything|hush", text), f"a path is a label:\n{text}")


def report_why(domain):
    ways = [peer(domain.other, "api"), published(domain.other, 8000), site(domain.other)]
    for number, way in enumerate(ways):
        request = f"PUT /private/{number}"
        way.wait().expect({f"{request}?token=hush": 403})
        until(f"{request} in mesh why", lambda request=request: request in domain.home.run("mesh why shop/api"))
        output = domain.home.run("mesh why shop/api -n 1")
        expect_words(output, way.caller, request, "requests:")
    expect(attempt("grep -rl token=hush h2/state --include=*.jsonl").stdout == "", "a record has the query")
    expect("hush" not in domain.home.run("mesh why shop/api --json"), "mesh why shows the query")


def report_explain(domain):
    peer(domain.other, "api").wait()
    peer(domain.home, "api").wait()
    for host in (domain.home, domain.other):
        for caller in ("shop/client", OUTSIDE):
            for request, code in (("GET /items/7", 0), ("DELETE /items/7", 3), ("GET /items/../private", 3)):
                done = attempt(f"{host.prefix} mesh explain {caller} shop/api:8080 --request '{request}'")
                expect(done.returncode == code, f"expected the exit code {code}: {done}")
                if code == 0:
                    expect_words(done.stdout, "GET /items/*")


def report_top(domain):
    peer(domain.other, "api").expect_enforced()
    for host in (domain.home, domain.other):
        until(f"a rule in mesh top on {host.name}", lambda host=host: "POST /orders" in host.run("mesh top --once"))
        for option in ("--once", "--json"):
            expect_words(host.run(f"mesh top shop/api {option}"), "shop/client", "GET /items/*")


def report_page(domain):
    def get(url):
        return domain.other.run(f"curl -sSf -b cookies -c cookies -w %{{redirect_url}} {url}")

    peer(domain.other, "api").expect_enforced()
    page = start("page", f"{domain.other.prefix} mesh page")
    try:
        url = until("the page's URL", lambda: re.search(r"(http://\S+)\n", Path("logs/page.log").read_text()))[1]
        directory = re.search(r"http://\S+$", get(url))[0]
        until("a rule on the page", lambda: "POST /orders" in get(f"{directory}requests"))
        expect_words(get(f"{directory}requests"), "shop/client", "GET /items/*")
    finally:
        page.terminate()
        page.wait()


BRIEF = [report_metrics, report_page]
ALL = [*BRIEF, report_why, report_explain, report_top]
