#!/bin/bash
# mesh and a real engine never use an outdated image of a name that both have.
# Routes: lone
# shellcheck disable=SC2016,SC2103,SC2164
start_engine
real docker import tree.tar.gz verbs:1
mesh image import "$STAGE/verbs-1" verbs:1

# docker's own commands get the image that mesh has built since.
mkdir built && cd built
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
