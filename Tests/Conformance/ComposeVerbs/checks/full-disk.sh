#!/bin/bash
# On a full disk a restart fails with the reason, and the service keeps running.
# Routes: lone
own_host
mkdir .STATE && mount -t tmpfs -o size=40m,mode=700 state .STATE
mesh image import "$STAGE/verbs-1" verbs:1
project .
dc up -d
save kept
cat /dev/zero >.STATE/fill || true
refused "No space left" timeout 60 docker compose restart
rm .STATE/fill
dc restart
same kept saved
dc down -v
