#!/bin/bash
# The services of a project reach each other, whichever commands, profiles and files have started them.
# Routes: lone three ssh
# server NAME [KEYS]: prints a service that answers with its name.
server() {
    local script="echo started >>/starts; echo $1 >/index.html; exec busybox httpd -f -h /"
    echo "  $1: {image: 'verbs:1', command: [sh, -c, '$script'], ${2:-init: true}}"
}
# calls CALLER CALLEE
calls() { eventually answers "$@"; }
answers() { [ "$(docker exec "networks-$1-1" busybox wget -qO- "http://$2")" = "$2" ]; }
{ echo services: && server db && server optional "profiles: [x]"; } >compose.yaml
{ echo services: && server worker; } >extra.yaml
{ echo services: && server tool && server apart "networks: [other]" && echo "networks: {other: {}}"; } >tools.yaml
dc -f compose.yaml -f extra.yaml --profile x up -d
dc up -d
calls db optional && calls db worker && calls worker db

runs=()
for _ in 1 2 3; do
    same db dc -f tools.yaml run --rm -T tool busybox wget -qO- http://db &
    runs+=($!)
done
for run in "${runs[@]}"; do wait "$run"; done
dc -f tools.yaml up -d
calls tool db && calls db tool
refused "bad address" docker exec networks-apart-1 busybox wget -qO- http://db

server added >>compose.yaml && dc up -d --no-deps added
server last >>compose.yaml && dc up -d --no-recreate
calls added db && calls db added && calls last added && calls worker last
same started dc exec -T db cat /starts
dc -p networks down
