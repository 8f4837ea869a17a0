#!/bin/bash
# Ctrl-C in a terminal stops an attached `up`, and reaches the program of `run`.
# Routes: ssh
echo "services: {db: {image: 'verbs:1', command: [sh, -c, 'echo ready; sleep 9999']}}" >compose.yaml
# Prints the exit code of a command that gets Ctrl-C once it has printed "ready".
interrupted() {
    python3 - "$@" <<'END'
import os, pty, sys
process, terminal = pty.fork()
if process == 0:
    os.execvp(sys.argv[1], sys.argv[1:])
output = b""
try:
    while b"ready" not in output:
        output += os.read(terminal, 4096)
    os.write(terminal, b"\x03")
    while os.read(terminal, 4096):
        pass
except OSError:
    print(os.waitstatus_to_exitcode(os.waitpid(process, 0)[1]))
END
}
same 130 interrupted docker compose up
same exited dc ps -a --format '{{.State}}'
same 3 interrupted docker compose run --rm db sh -c 'trap "exit 3" INT; echo ready; sleep 9999 & wait'
dc down
