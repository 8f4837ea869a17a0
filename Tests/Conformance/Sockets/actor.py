"""Plays one life of one side of a script: `actor.py BOARD server|client`. This is the program under mesh."""

import json
import signal
import socket
import sys

from board import TIMEOUT, Board
from dns_steps import DNSSteps
from tcp_steps import TCPSteps, ending
from udp_option_steps import UDPOptionSteps
from udp_steps import UDPSteps


class Actor(TCPSteps, UDPSteps, UDPOptionSteps, DNSSteps):
    pass


def main() -> None:
    board = Board(sys.argv[1])
    side = sys.argv[2]
    setup = json.loads(board.lines("setup")[0])
    lives = setup[side]
    number = len(board.lines(f"{side}.lives"))
    board.append(f"{side}.lives", "started")
    if number >= len(lives):
        # The runner restarts a managed program after its last life too.
        signal.pause()
        return
    actor = Actor(board, side, setup)
    signal.signal(signal.SIGTERM, actor.receive_stop)
    socket.setdefaulttimeout(TIMEOUT)
    is_last = number == len(lives) - 1
    for name, *arguments in lives[number]:
        if is_last and name in ("exit", "kill"):
            board.mark(f"{side}.done")
        try:
            getattr(actor, name)(*arguments)
        except OSError as error:
            print(f"actor: {name}: {error!r}", file=sys.stderr)
            actor.note(f"{name} {ending(error)}")
            break
    if is_last:
        board.mark(f"{side}.done")


if __name__ == "__main__":
    main()
