"""Clients from outside: 1,000 new connections a second, whether earlier ones were answered or not.

As a program it takes a port and addresses, runs until its standard input ends, and prints its counts.
"""

import asyncio
import collections
import json
import resource
import socket
import subprocess
import sys
import time

RATE = 1000
# A machine that can't keep up gets fewer connections, which the result shows.
OPEN_AT_MOST = 4000


def count_lost(entry, port, addresses, work):
    """The clients' counts while `work` runs. `entry` are the words by which a command gets into their network."""
    clients = subprocess.Popen(
        [*entry, "python3", __file__, str(port), *addresses], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    clients.stdout.readline()
    begun = time.monotonic()
    try:
        work()
    finally:
        span = time.monotonic() - begun
        counts, slowest = json.loads(clients.communicate()[0])
    total = sum(counts.values())
    counts.pop("answered", None)
    if counts:
        print(counts, file=sys.stderr)
    return {
        "connections": total, "a_second": round(total / span), "slowest_s": round(slowest, 2),
        "lost": sum(counts.values())}


async def main(port, addresses):
    loop, counts, tasks, slowest = asyncio.get_running_loop(), collections.Counter(), set(), [0]

    async def ask(address):
        begun = time.monotonic()
        try:
            with socket.socket() as client:
                client.setblocking(False)
                async with asyncio.timeout(40):
                    await loop.sock_connect(client, (address, port))
                    client.send(b"GET / HTTP/1.0\r\n\r\n")
                    answer = b""
                    while piece := await loop.sock_recv(client, 4096):
                        answer += piece
            counts["answered" if answer else "no answer"] += 1
        except OSError as error:
            counts[repr(error)] += 1
        slowest[0] = max(slowest[0], time.monotonic() - begun)

    ended = loop.run_in_executor(None, sys.stdin.read)
    print(flush=True)
    begun, number = time.monotonic(), 0
    while not ended.done():
        while number < (time.monotonic() - begun) * RATE:
            number += 1
            if len(tasks) < OPEN_AT_MOST:
                task = loop.create_task(ask(addresses[number % len(addresses)]))
                tasks.add(task)
                task.add_done_callback(tasks.discard)
        await asyncio.sleep(0.004)
    await asyncio.gather(*tasks)
    print(json.dumps([counts, slowest[0]]))


if __name__ == "__main__":
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    asyncio.run(main(int(sys.argv[1]), sys.argv[2:]))
