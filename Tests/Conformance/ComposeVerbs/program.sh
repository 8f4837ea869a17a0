#!/bin/sh
# The program of every service. It writes its events to the journal that the test reads, and crashes at SIGUSR1.
#
#   /program report CODE    prints the image's version, the variable, the data, the user and the directory instead
#   /program job CODE       ends by itself
mark() {
    ln -s "$(cat /journal/step)" "$1" 2>/dev/null
    readlink "$1" || echo none
}
state="image=$(cat /version) tag=$TAG data=$(mark /data/marker)"
# The test edits these files between the commands.
# shellcheck disable=SC2086
[ -z "${MOUNTED:-}" ] || state="$state files=$(cat $MOUNTED)"
if [ "${1:-}" = report ]; then
    echo "$state${DETAILS:+ user=$(id -u) in $(pwd)}"
    exit "$2"
fi
# A changed variable keeps a service's own files with mesh, and discards them with docker. The name hides that difference.
[ -z "$DETAILS" ] || state="$state anonymous=$(mark /anonymous/marker) own=$(mark "/own-$TAG")"

# The test sees by this pipe whether the program is alive, since SIGKILL leaves no event.
id=$(cat /proc/sys/kernel/random/uuid)
mkfifo "/journal/$id"
exec 9<>"/journal/$id"
note() { echo "$1 $NAME $id $state" >>/journal/events; }
trap 'note term; sleep "$LINGER"; note end; exit 0' TERM
trap 'note crash; exit 7' USR1
rm -f /healthy
note start
sleep "$WARMUP" &
wait
if [ "${1:-}" = job ]; then
    note end
    exit "$2"
fi
note healthy
: >/healthy
sleep 100000 &
wait
