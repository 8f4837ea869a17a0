"""A workload that makes sockets and hands them to the test, so that one function can play both ends of a connection.

Its standard input is a unix socket, on which each message is a command.
"""

import functools
import os
import socket

control = socket.socket(fileno=0)
resolve = functools.cache(socket.gethostbyname)


def hand_over(made: socket.socket) -> None:
    with made:
        socket.send_fds(control, [b"done"], [made.fileno()])


while True:
    message, descriptors, _, _ = socket.recv_fds(control, 4096, 1)
    try:
        match message.decode().split():
            case ["listen", port]:
                hand_over(socket.create_server(("", int(port))))
            case ["connect", host, port]:
                hand_over(socket.create_connection((resolve(host), int(port))))
            case ["spawn", *_]:
                near, far = socket.socketpair()
                words = message.split(b"\0")[1:]
                with far:
                    actions = [(os.POSIX_SPAWN_DUP2, far.fileno(), number) for number in (0, 1)]
                    os.posix_spawnp(words[0], words, os.environ, file_actions=actions)
                hand_over(near)
            case ["send-and-exit", path]:
                os.set_blocking(descriptors[0], True)
                with open(path, "rb") as file:
                    socket.socket(fileno=descriptors[0]).sendall(file.read())
                control.send(b"done")
                os._exit(0)
            case _:
                break
    except OSError as error:
        control.send(str(error).encode())
