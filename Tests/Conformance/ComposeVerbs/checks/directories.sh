#!/bin/bash
# An explicit name is the same project in any directory, also after a rename. A shared directory name is not.
# Routes: lone three ssh
# shellcheck disable=SC2103,SC2164
project releases/1
project releases/2
(cd releases/1 && dc -p site up -d && save first -p site)
(cd releases/2 && dc -p site up -d && same first saved -p site)
mkdir deploy
(cd releases/2 && dc -p site config) >deploy/all.yml
dc -f deploy/all.yml up -d
same first saved -p site
dc -f deploy/all.yml -f /dev/null down -v

project one "volumes: [data:/data]" "name: renamed"
(cd one && dc up -d && save kept)
mv one two
(cd two && dc restart && same kept saved && dc up -d && same kept saved && dc down -v)

project three "volumes: [./data:/data]" "name: bound"
(cd three && dc up -d && save kept)
mv three four
cd four
[ "$ROUTE" = ssh ] || refused "no longer exists" dc restart
same kept saved
dc up -d
dc restart
same kept saved
dc down
cd ..

# A file that has got another of compose's default names still owns its former services.
project orphans
sed -i "2a\\  old: {$IDLE}" orphans/compose.yaml
(
    cd orphans
    mv compose.yaml docker-compose.yml
    dc up --wait --no-start
    dc up -d
    grep -v old: docker-compose.yml >compose.yaml && rm docker-compose.yml
    dc up -d --remove-orphans
    same db dc ps --services
    dc down -v
)

# A service of another file may share a volume. Only a service that was renamed in the same file gives way.
for name in first second; do
    project $name "volumes: [data:/data]" "name: sharing"
    sed -i "s/ db:/ $name:/" $name/compose.yaml
    (cd $name && dc up -d)
done
sed 's/ second:/ backup:/' second/compose.yaml >second/backup.yaml
(cd second && dc -f backup.yaml up -d)
running() { dc -p sharing ps --services | sort | xargs; }
same "backup first second" running
sed -i 's/ second:/ third:/' second/compose.yaml
(cd second && says "sharing/second is stopped" dc up -d)
same "backup first third" running
dc -p sharing down

[ "$ROUTE" != ssh ] || exit 0

# Two directories hold different services of one project, and each has its own ./data.
for name in wiki mail; do
    project $name "volumes: [./data:/data]" "name: homelab"
    sed -i "s/ db:/ $name:/" $name/compose.yaml
    (cd $name && dc up -d && dc exec -T $name sh -c "echo $name >>/data/row")
done
for order in "wiki mail" "mail wiki"; do
    for name in $order; do (cd "$name" && dc up -d && same "$name" dc exec -T "$name" cat /data/row); done
    same wiki docker exec homelab-wiki-1 cat /data/row
    same $'wiki\nmail' cat {wiki,mail}/data/row
    dc -p homelab down
done

project a/namesake
project b/namesake
(cd a/namesake && dc up -d && save kept)
cd b/namesake
refused "already uses the project name" dc up -d
refused "already uses the project name" dc down -v
same kept saved -p namesake
dc -p namesake down -v
