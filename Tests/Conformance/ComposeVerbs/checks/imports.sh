#!/bin/bash
# Imports from a real engine that are partial, fail or are taken back lose no data.
# Routes: lone
# shellcheck disable=SC2103,SC2164
start_engine

# Data outside the volumes, a volume that two projects share, and a project that Compose 1 has named after a link's target.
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
refused "7-db-1 was kept, because it has files" mesh prune-docker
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
says ": copied from" mesh apply --from-docker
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
refused "is running as before" mesh apply --from-docker
real docker exec failing-db-1 sh -c 'echo later >/data/row'
refused "is in docker" dc stop
same later docker exec failing-db-1 cat /data/row
