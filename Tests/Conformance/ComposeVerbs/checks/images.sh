#!/bin/bash
# A restart and a crash keep a service's image until the next `up`.
# Routes: lone ssh
[ "$ROUTE" != ssh ] || export MESH_HOST=$DOCKER_HOST
mesh image import "$STAGE/verbs-1" moving:latest
echo "services: {db: {image: moving, restart: always, command: [sh, -c, 'trap exit USR1; sleep 9999 & wait']}}" >compose.yaml
dc up -d
mesh image import "$STAGE/verbs-2" moving:latest
dc restart
same 1 dc exec -T db cat /version
dc exec -T db sh -c 'echo >/dev/shm/before'
dc kill -s USR1
eventually dc exec -T db test ! -e /dev/shm/before
same 1 dc exec -T db cat /version
dc up -d
same 2 dc exec -T db cat /version
dc down
