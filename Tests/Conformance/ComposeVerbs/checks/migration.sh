#!/bin/bash
# Follows docs/guides/from-docker.md and leave.md with a real engine, with each of mesh's links installed.
# Routes: lone
# shellcheck disable=SC2016,SC2030,SC2031,SC2154,SC2164
start_engine
mkdir -p .docker/cli-plugins own-plugins compose-link
ln -s "$REAL_COMPOSE" own-plugins/docker-compose
ln -s "$STAGE/links/docker-compose" compose-link/
PATH=$without_links

for link in docker compose plugin; do (
    project "$link" "volumes: [data:/data, /anonymous], network_mode: none"
    sed -i "s/verbs:1/$link:latest/" "$link/compose.yaml"
    cd "$link"
    real docker import ../tree.tar.gz "$link"
    real "$REAL_COMPOSE" up -d
    real "$REAL_COMPOSE" exec -T db sh -c 'echo docker | busybox tee /data/row >/anonymous/row'
    case $link in
    docker) PATH=$STAGE/links:$PATH ;;
    compose) PATH=$HOME/compose-link:$PATH && dc() { docker-compose "$@"; } ;;
    plugin) ln -s "$STAGE/links/docker-compose" ~/.docker/cli-plugins/ ;;
    esac
    for verb in stop restart "down -v" logs "ps -q"; do
        # shellcheck disable=SC2086
        refused "are in docker" dc $verb
    done
    refused "is running" dc run --rm db true
    refused "no import" mesh prune-docker
    says prune-docker mesh apply --from-docker
    same docker saved
    save mesh

    if [ $link = docker ]; then
        refused "volume of mesh" docker run --rm -v docker_data:/v docker cat /v/row
        refused "outdated container" docker start "$(real docker ps -aq --filter name=docker-db)"
        mesh down
        refused "outdated container" docker start docker-db-1
        refused "outdated container" docker cp docker-db-1:/data/row row
        dc up -d
        real docker run --rm --network none -v docker_data:/v docker sh -c 'echo late >/v/late'
        refused "docker_data was kept, because its files have changed" mesh prune-docker
        same late real docker run --rm --network none -v docker_data:/v docker cat /v/late
        MESH_LINKS=off docker rm docker-db-1
        MESH_LINKS=off docker volume rm docker_data
    fi
    says "would be removed" mesh prune-docker --dry-run
    mesh prune-docker
    same "" real docker volume ls --quiet
    same "" real docker ps --all --quiet
    mesh down
    refused "No such container" docker start "$link-db-1"
    dc up -d
    dc restart
    same $'mesh\ndocker' dc exec -T db cat /data/row /anonymous/row

    # Times are compared in whole seconds.
    sleep 1
    docker import --change 'ENV RELEASE=next' ../tree.tar.gz "$link"
    says "docker has a newer image" mesh up -d
    dc up -d
    same next dc exec -T db sh -c 'echo $RELEASE'
    says "nothing changed" dc up -d
    if [ $link = docker ]; then
        docker save -o next.tar docker
        docker import --change 'ENV RELEASE=last' ../tree.tar.gz docker
        dc up -d
        docker load -i next.tar
        dc up -d
        same next dc exec -T db sh -c 'echo $RELEASE'
        docker volume create unmoved
        refused "is a volume of docker" dc run --rm -v unmoved:/v db true
    fi

    mesh eject
    refused "is in docker" dc up -d
    real "$REAL_COMPOSE" up -d
    same mesh docker exec "$link-db-1" cat /data/row
    if [ $link = docker ]; then
        DOCKER_CONFIG=$HOME/other && mkdir -p "$DOCKER_CONFIG" && export DOCKER_CONFIG
        cp -a ~/own-plugins "$DOCKER_CONFIG/cli-plugins"
        MESH_LINKS=off same mesh saved
    fi
    real "$REAL_COMPOSE" down -v -t 0
    real docker volume prune --force
    mesh rm compose.yaml
); done
