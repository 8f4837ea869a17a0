#!/bin/bash
# docker's settings choose the machine. Here a command is typed on a laptop that runs a project of the same name itself.
# Routes: ssh
# shellcheck disable=SC2164
remote=$DOCKER_HOST
unset DOCKER_HOST
export DOCKER_CONFIG=$PWD/docker
context() {
    local directory
    directory=docker/contexts/meta/$(printf %s "$1" | sha256sum | cut -c1-64)
    mkdir -p "$directory" && echo "{\"Endpoints\": {\"docker\": {\"Host\": \"$2\"}}}" >"$directory/meta.json"
}
context staging "$remote/var/run/docker.sock"
context secured tcp://127.0.0.1:2376
project .
mesh image import "$STAGE/verbs-1" verbs:1
dc up -d
save laptop
dc -H "$remote" up -d
DOCKER_HOST=$remote save server
DOCKER_CONTEXT=staging same server saved
DOCKER_HOST=unix:///nowhere same server docker --context staging exec machines-db-1 cat /data/row
DOCKER_HOST=unix:///nowhere DOCKER_CONTEXT=staging same laptop saved
DOCKER_HOST=$remote same laptop mesh exec db cat /data/row

refused MESH_HOST docker -H tcp://127.0.0.1:2375 compose down -v
refused MESH_HOST docker-compose --context secured down -v
refused "was not found" docker --context unknown compose down -v
MESH_HOST=ssh://127.0.0.2 DOCKER_HOST=$remote refused "but MESH_HOST names" dc down -v
echo '{"currentContext": "staging"}' >docker/config.json
same laptop saved --context default
dc down -v
same "" docker-compose ps -q
rm docker/config.json
same laptop saved
dc down -v

# A project that was applied on the server keeps its bind when a checkout without that data is sent.
project served "volumes: [./data:/data]" "name: served"
project checkout "volumes: [./data:/data]" "name: served"
(cd served && MESH_RUNTIME_DIR=$STAGE/a/runtime MESH_STATE_DIR=$STAGE/a/state MESH_CONFIG_DIR=$STAGE/a/config mesh up -d)
echo kept >served/data/row
cd checkout
export DOCKER_HOST=$remote
for _ in 1 2; do
    same kept dc run --rm -T db cat /data/row
    dc up -d
    same kept saved
    dc down
done
