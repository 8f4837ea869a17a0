"""Only safe requests are retried, and only once. A failing instance is left out until it recovers."""

import time

from clients import BOTH, Figures, clients, connections, failures, journal, replicas, summary
from spread_checks import expect_thirds


def expect_deliveries(figures, client, request, times, status=None):
    """Each of three such requests reaches `times` different instances. Without `status`, any failure is right."""
    answers = []
    for _ in range(3):
        client.wait(3)
        answers += client.send(request)
    seen = [journal()[answer.mark] for answer in answers]
    statuses = [answer.status for answer in answers]
    is_answered = statuses == [status] * 3 if status else not {200, "TimeoutError"} & set(statuses)
    figures.expect(
        is_answered and all(len(names) == len(set(names)) == times for names in seen),
        f"{client.name}: {request}: {statuses}, seen {[len(names) for names in seen]} times")


def retry_safe_only(domain):
    with (domain.workload("retried", **replicas([domain.home])), Figures() as figures,
          clients(domain.other, "retried") as callers):
        for client in callers:
            for method in ("GET", "HEAD"):
                expect_deliveries(figures, client, f"{method} /close-once?mark", 2, 200)
            expect_deliveries(figures, client, "GET /close?mark", 2)
            expect_deliveries(figures, client, "GET /half?mark", 1)
            for method, body in (("POST", "order"), ("POST", ""), ("PUT", "item"), ("DELETE", ""), ("GET", "body")):
                expect_deliveries(figures, client, f"{method} /close-once?mark {body}".strip(), 1)


def retry_never_a_response(domain):
    """Even if all instances fail, every request reaches exactly one."""
    with (domain.workload("busy", **replicas([domain.home], 3, BOTH)), Figures() as figures,
          clients(domain.other, "busy", BOTH) as callers):
        for client in callers:
            answers = client.send("GET /fail/all?mark", 30)
            seen = journal()
            once = sum(seen[answer.mark] == [answer.body] for answer in answers)
            status = 503 if client.protocol == "http" else "UNAVAILABLE"
            figures.expect(
                once == failures(answers)[status] == 30, f"{client.name}: {dict(failures(answers))}, {once} seen once")


def retry_failing_instance(domain):
    with (domain.workload("failing", **replicas([domain.home], 3, BOTH)), Figures() as figures,
          clients(domain.other, "failing", BOTH) as callers):
        for client in callers:
            answers = client.send(f"GET /fail/{client.wait(3)[0]}", 300)
            ended = time.monotonic()
            # The instance may return after each second, for three more failures.
            limit = 3 * (1 + int(ended - answers[0].begun))
            is_left_out = 3 <= failures(answers).total() <= limit and connections(answers) == 1
            client.wait(3)
            figures.expect(is_left_out, f"{client.name}: {summary(answers)}; back in {time.monotonic() - ended:.1f} s")
            expect_thirds(figures, client)


ALL = [retry_safe_only, retry_never_a_response, retry_failing_instance]
