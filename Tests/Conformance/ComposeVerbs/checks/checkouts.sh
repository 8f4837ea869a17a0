#!/bin/bash
# In a domain, a restart delivers the edits of the applying host, and names those of another checkout.
# Routes: three
project . "volumes: ['./one.conf:/one.conf:ro'], secrets: [{source: key, uid: '33'}], x-mesh: {hosts: [c]}" \
    "secrets: {key: {file: ./key}}"
echo 1 | tee one.conf >key
dc up -d
echo 2 | tee one.conf >key
(cd / && mesh restart checkouts/db)
same $'2\n2' dc exec -T db cat /one.conf /run/secrets/key
dc stop
echo 1 >one.conf
dc up -d --no-recreate
same 1 dc exec -T db cat /one.conf
echo 2 >one.conf
dc restart
mesh config export checkouts exported
same $'2\n2' cat exported/{one.conf,key}

mkdir -p other && cp -r ../checkouts/{compose.yaml,one.conf,key} other && echo 3 >other/one.conf
on_b() { COMPOSE_PROJECT_NAME=checkouts at_b "$@"; }
# The hosts share one file system here, but a real second host wouldn't have the applied file.
mv compose.yaml hidden
(cd other && refused other/one.conf on_b docker compose restart)
mv hidden compose.yaml
(cd / && says "keeps the mounted files that a has applied" on_b docker compose restart)
same 2 dc exec -T db cat /one.conf
dc down

# After down, a bind that has moved still belongs to its own directory of the project.
for name in wiki mail; do
    project $name "volumes: [./data:/data]" "name: moved"
    sed -i "s/ db:/ $name:/" $name/compose.yaml
    (cd $name && dc up -d && dc exec -T $name sh -c "echo $name >>/data/row" && mesh volume move ./data b && dc down)
done
sed -i 's/ mail:/ renamed:/' mail/compose.yaml
(cd wiki && dc up -d && same wiki dc exec -T wiki cat /data/row && dc down)
(cd mail && dc up -d && same mail dc exec -T renamed cat /data/row && dc down)
