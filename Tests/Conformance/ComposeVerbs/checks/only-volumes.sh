#!/bin/bash
# A project that has only volumes left isn't mistaken for a project of an earlier release, which followed links.
# Routes: three
project templates "volumes: [data:/data, './version:/version:ro'], x-mesh: {hosts: [c]}"
echo template >templates/version
mkdir only-volumes
echo own >only-volumes/version
cd only-volumes || exit
ln -s ../templates/compose.yaml .

# The run creates the volume on another host.
dc run --rm -T db sh -c 'echo kept >/data/row'
is_announced() { [ "$(dc volumes -q)" = only-volumes_data ]; }
eventually is_announced
dc up -d
same $'own\nkept' dc exec -T db cat /version /data/row

# The host b has never applied the project.
at_b mesh image import "$STAGE/verbs-1" verbs:1
dc down
is_removed_at_b() { [[ $(at_b mesh ps) != *only-volumes/db* ]]; }
eventually is_removed_at_b
at_b docker compose up -d
same $'own\nkept' at_b docker compose exec -T db cat /version /data/row
at_b docker compose down -v
