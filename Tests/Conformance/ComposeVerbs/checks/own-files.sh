#!/bin/bash
# A restart keeps the files that a service has outside its volumes, although other hosts could run the service.
# Routes: lone three ssh
project . "restart: always"
dc up -d
echo hotfix >hotfix.txt
dc cp hotfix.txt db:/patch
for commands in restart restart "stop start" "stop restart"; do
    for command in $commands; do dc "$command"; done
    same hotfix dc exec -T db cat /patch
done
says "nothing changed" dc up -d
dc down
