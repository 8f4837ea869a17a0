#!/bin/sh
# The program of every service. It writes its events to the journal that the test reads, and crashes at SIGUSR1.
# With the argument `report` it prints its image's version, its variable and its data instead.
data=none
if [ -d /data ]; then
    [ -e /data/marker ] || cat /journal/step >/data/marker
    data=$(cat /data/marker)
fi
state="image=$(cat /version) tag=$TAG data=$data"
if [ "${1:-}" = report ]; then
    echo "$state"
    exit "$2"
fi

note() { echo "$1 $NAME $state" >>/journal/events; }
trap 'note term; sleep "$LINGER"; note end; exit 0' TERM
trap 'note crash; exit 7' USR1
rm -f /healthy
note start
sleep "$WARMUP" &
wait
note healthy
: >/healthy
sleep 100000 &
wait
