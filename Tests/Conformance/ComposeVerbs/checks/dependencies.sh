#!/bin/bash
# `up -d` waits for the changed dependencies of a service that keeps running, and fails with them.
# Routes: lone three
cat >compose.yaml <<'END'
services:
  job: {image: "verbs:1", command: [sh, -c, "sleep ${PAUSE:-0}; exit ${CODE:-0}"]}
  db:
    image: "verbs:1"
    command: [sleep, "9999"]
    healthcheck: {test: [CMD, sh, -c, "exit ${HEALTH:-0}"], interval: 200ms, retries: 1}
  app:
    image: "verbs:1"
    command: [sleep, "9999"]
    depends_on: {job: {condition: service_completed_successfully}, db: {condition: service_healthy}}
END
dc up -d
dc up -d
CODE=3 refused job dc up -d
PAUSE=3 CODE=4 refused job dc up -d
dc up -d
HEALTH=1 refused db dc up -d
dc down
