#!/bin/bash
# The layout of Capistrano: a link moves from one release to the next, and each release has a link to the shared data.
# Routes: lone three
# shellcheck disable=SC2103,SC2164
mkdir -p shared/files shared/beside
for release in 1 2; do
    project releases/$release "volumes: [./files:/data, ../shared/beside:/beside, './code:/code:ro']"
    ln -s ../../shared/files releases/$release/files
    mkdir releases/$release/code && echo $release >releases/$release/code/version
done
ln -s releases/1 current
(cd current && dc up -d && save kept && dc exec -T db sh -c 'echo beside >/beside/row')
same beside cat shared/beside/row
ln -sfn releases/2 current
cd current
dc up -d --force-recreate
rm -r "$OLDPWD/releases/1"
dc restart
same kept saved
same 2 dc exec -T db cat /code/version
same current dc ls -q --filter name=current
mesh down

# A writable bind that isn't shared is each release's own, and the former release keeps its files.
cd ..
for release in 3 4 5 6; do
    project releases/$release "volumes: [./app:/app, ./var/log:/data]" "name: unshared"
    mkdir releases/$release/app && echo $release >releases/$release/app/version
done
ln -s releases/3 live
(cd live && dc up -d && save third)
ln -sfn releases/4 live
(cd live && dc restart && same 4 dc exec -T db cat /app/version && save fourth)
ln -sfn releases/5 live
(cd live && dc up -d --force-recreate && same 5 dc exec -T db cat /app/version && same none saved)
(cd live && save fifth)
cd releases/6
same 6 dc run --rm -T db cat /app/version
says "the bind stays at" dc up -d
same $'6\nfifth' dc exec -T db cat /app/version /data/row
dc down
says "the former directory keeps its files" dc up -d
same none saved
dc down
same $'third\nfourth\nfifth' cat ../{3,4,5}/var/log/row
