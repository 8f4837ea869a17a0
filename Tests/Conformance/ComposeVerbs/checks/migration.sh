#!/bin/bash
# Follows docs/guides/from-docker.md and leave.md with a real engine, with each of mesh's links installed.
# Routes: lone
# shellcheck disable=SC2016,SC2030,SC2031,SC2164
own_host
mkdir engine
"$CHECKOUT/Tests/EndToEnd/Docker/engine" engine >engine.log 2>&1 &
engine=$!
trap 'kill $engine; wait $engine' EXIT
export DOCKER_HOST=unix://$PWD/engine/docker.sock
eventually test -S engine/docker.sock
mkdir -p .docker/cli-plugins own-plugins compose-link
ln -s "$REAL_COMPOSE" own-plugins/docker-compose
without_links=$PWD/engine:${PATH//$STAGE\/links:/}
real() { PATH=$without_links command "$@"; }
eventually real docker info
cp "$STAGE/tree.tar.gz" tree.tar.gz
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
        refused "docker_data is kept, because its files have changed" mesh prune-docker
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

# Data outside the volumes, a volume that two projects share, and a project that Compose 1 has named after a link's target.
PATH=$STAGE/links:$PATH
real docker import tree.tar.gz verbs:1
for name in 7 second; do
    project $name "volumes: [data:/data], network_mode: none"
    sed -i 's/data: {}/data: {name: media}/' $name/compose.yaml
    (cd $name && real "$REAL_COMPOSE" up -d)
done
real docker exec 7-db-1 sh -c 'busybox mkdir -p /var/lib/app && echo rows >/var/lib/app/app.sqlite'
real docker stop -t 0 7-db-1 second-db-1
ln -s 7 current
(cd current && refused "under the name 7" dc up -d)
cd 7
mesh apply --from-docker >moved
says "has files in /var/lib/app" cat moved
says "other containers use docker's volume media" cat moved
refused "7-db-1 is kept, because it has files" mesh prune-docker
(cd ../second && refused "projects can't share a volume" mesh apply --from-docker)
dc down -v

# A project in two files is imported one file at a time.
cd ..
for name in one two; do
    project $name "volumes: [data:/data], network_mode: none" "name: halves"
    sed -i "s/ db:/ $name:/; s/data:/$name:/g" $name/compose.yaml
    (cd $name && real "$REAL_COMPOSE" up -d && real "$REAL_COMPOSE" exec -T $name sh -c "echo $name >/data/row")
done
real docker rm -f halves-two-1
(cd one && mesh apply --from-docker)
cd two
refused "would start empty" dc up -d
says "is copied" mesh apply --from-docker
for name in one two; do same $name docker exec halves-$name-1 cat /data/row; done
says "already imported" mesh apply --from-docker
mesh prune-docker
same "" real docker volume ls --quiet --filter name=halves
# The user stops the project in mesh, and starts docker's containers again.
dc -p halves stop
real "$REAL_COMPOSE" up -d
for verb in stop start restart down; do refused "are in docker" dc $verb; done
real "$REAL_COMPOSE" down -t 0
dc -p halves down

# After a failed import the project is docker's again.
cd ..
project failing "volumes: [data:/data], network_mode: none"
cd failing
real "$REAL_COMPOSE" up -d
sed -i 's/sleep/missing/' compose.yaml
refused "runs as before" mesh apply --from-docker
real docker exec failing-db-1 sh -c 'echo later >/data/row'
refused "is in docker" dc stop
same later docker exec failing-db-1 cat /data/row

# docker's own commands get the image that mesh has built since.
mkdir ../built && cd ../built
real docker import ../tree.tar.gz app:latest
echo 'services: {app: {image: app, build: .}}' >compose.yaml
echo built >version
printf 'FROM verbs:1\nCOPY version /\n' >Dockerfile
mkdir empty
printf '[storage]\ndriver = "vfs"\ngraphroot = "%s/store"\nrunroot = "%s/run"\n' "$HOME" "$HOME" >~/storage.conf
# The build must not need a config.json.
sleep 1 && CONTAINERS_STORAGE_CONF=~/storage.conf DOCKER_CONFIG=$PWD/empty dc build
same built docker run --rm --network none app cat /version

export CONTAINERS_STORAGE_CONF=~/storage.conf
deploy() { sleep 1 && echo "$1" >version && dc up -d --build && sleep 1; }
runs() { dc up -d && same "$1" dc exec -T app cat /version; }
echo 'services: {app: {image: app, build: ., command: [sleep, "9999"]}}' >compose.yaml
# A further name of an older image doesn't make that image the newer one, but a rollback by its name does.
docker tag app app:previous
deploy second
docker tag app:previous app:good
runs second
docker tag app:previous app
runs built
deploy third
real docker tag app:previous app:better
runs third

# A build starts from the base image that docker has built since.
real docker import --change 'ENV BASE=new' ../tree.tar.gz verbs:1
deploy fourth
same new dc exec -T app sh -c 'echo $BASE'
says "mesh keeps its own image" docker rmi app
dc down

# An eject gives docker neither another directory nor an older image.
cd ..
real docker import tree.tar.gz leaving
for release in r1 r2; do
    project $release "volumes: [./data:/data], network_mode: none" "name: leaving"
    sed -i "1a\\  app: {$IDLE, network_mode: none}" $release/compose.yaml
    sed -i 's/verbs:1/leaving/' $release/compose.yaml
    (cd $release && dc up -d && save kept)
done
(cd r2 && refused "has its data in" mesh eject)
cd r1
sleep 1 && real docker import --change 'ENV RELEASE=next' ../tree.tar.gz leaving
dc up -d db
says "gets the latest" mesh eject
same next real docker run --rm --network none leaving sh -c 'echo $RELEASE'
mesh rm compose.yaml
