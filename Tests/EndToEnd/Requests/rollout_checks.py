"""Rollouts lose no request of a kept-alive connection, although the program dies at once on its stop signal."""

import os

from clients import BOTH, Figures, clients, failures, is_unbroken, journal, replicas, summary
from domain import config

ROLLOUTS = int(os.environ.get("MESH_TEST_ROLLOUTS", "20"))


def roll(domain, name, hosts, count, rollouts, protocols=BOTH, **keys):
    """Returns the method, client and answers of each load."""
    def version(number):
        return replicas(hosts, count, protocols, str(number)) | keys

    with (domain.workload(name, **version(0)), clients(domain.other, name, protocols) as readers,
          clients(domain.other, name) as writers):
        loads = [("GET" if client.protocol == "http" else "call", client, "GET /slow?mark") for client in readers]
        loads += [("POST", client, "POST /slow?mark order") for client in writers]
        # A fast host stops the first version before a load's first request, so each client calls it beforehand.
        first = {client: client.send(request) for _, client, request in loads}
        for _, client, request in loads:
            client.begin(request)
        for number in range(rollouts):
            domain.apply(config(name, **version(number + 1)))
        return [(method, client, first[client] + client.stop()) for method, client, _ in loads]


def expect_no_loss(domain, name, hosts, count, rollouts=ROLLOUTS, protocols=BOTH):
    loads = roll(domain, name, hosts, count, rollouts, protocols)
    seen = journal()
    with Figures() as figures:
        for method, client, answers in loads:
            versions = {answer.body.split("-")[0] for answer in answers if answer.status == 200}
            deliveries = [len(seen[answer.mark]) for answer in answers]
            figures.expect(
                is_unbroken(answers) and len(versions) == rollouts + 1 and max(deliveries) <= 1 + (method == "GET"),
                f"{method}, {client.name}: {summary(answers)}; {len(versions)} versions; "
                f"{sum(times > 1 for times in deliveries)} repeated")


def rollout_once(domain):
    expect_no_loss(domain, "once", [domain.home], 1, 1, ["http"])


def rollout_three_replicas(domain):
    expect_no_loss(domain, "three", [domain.home, domain.other], 3)


def rollout_single_replica(domain):
    """The instance stops before its successor starts."""
    expect_no_loss(domain, "single", [domain.home], 1)


def rollout_moving_replica(domain):
    """The successor starts first, on the other host."""
    expect_no_loss(domain, "hopping", [domain.home, domain.other], 1, 4)


def rollout_tcp_control(domain):
    """The same load loses requests at a `tcp` port, so the other checks can fail."""
    with Figures() as figures:
        for method, client, answers in roll(domain, "control", [domain.home], 3, 2, ["http"], serves=[8080]):
            figures.expect(failures(answers).total() >= 2, f"{method}, {client.name}: {summary(answers)}")


BRIEF = [rollout_once]
ALL = [*BRIEF, rollout_three_replicas, rollout_single_replica, rollout_moving_replica, rollout_tcp_control]
