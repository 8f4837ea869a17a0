#!/bin/bash
# `tty` and `stdin_open` keep a shell running, also beside another service in its network.
# Routes: lone three
cat >compose.yaml <<'END'
services:
  both: {image: "verbs:1", command: [sh, -c, "test -t 0 && exec sh"], tty: true, stdin_open: true}
  open: {image: "verbs:1", command: sh, stdin_open: true, user: "33"}
  guest: {image: "verbs:1", command: [sh, -c, "test -t 0 && exec sh"], tty: true, network_mode: "service:open"}
  closed: {image: "verbs:1", command: sh}
END
dc up -d
has_ended() { [ "$(dc ps --services --status exited)" = closed ]; }
eventually has_ended
dc restart both open
for service in both open guest; do
    says " sh" dc exec -T $service busybox ps
    same sh dc exec -T $service sh -c 'busybox ps -o args | busybox grep -x sh | busybox head -n 1'
done
dc down
