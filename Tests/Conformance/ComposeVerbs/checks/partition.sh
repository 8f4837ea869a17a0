#!/bin/bash
# No command reports an end that a host which is cut off hasn't confirmed.
# Routes: three alone
project . "volumes: [data:/data], x-mesh: {hosts: [c]}"
sed -i "2a\\  web: {$IDLE, x-mesh: {hosts: [a]}}" compose.yaml
dc up -d
save kept
ip link set to-c down
refused "nothing was changed" dc down -v
same web dc ps --services --status running web
is_dead() { [ "$(dc ps -a --format '{{.State}}' db)" = dead ]; }
eventually is_dead
refused partition/db dc start db
refused "may still run on c" dc stop
refused unreachable dc kill -s HUP db
refused "may still run on c" dc kill db
same dead dc ps -a --format '{{.State}}' db
refused "may still run on c" dc down
refused "may still run on c" dc down
ip link set to-c up
eventually dc down
dc up -d
same kept saved
dc down -v
