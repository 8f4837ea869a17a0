"""A gRPC server whose messages are plain bytes: `grpc_server.py PORT OPTION=NUMBER…`. Every service has all methods.

It stops gracefully after the line `stop`, and is killed by the end of its input.
"""

import asyncio
import os
import signal
import sys
from collections import Counter

import grpc

CODES = {code.value[0]: code for code in grpc.StatusCode}
tally = Counter()


async def echo(requests, context):
    async for message in requests:
        yield message


async def count(message, context):
    for number in range(int(message)):
        yield number.to_bytes(4) * 16_000


async def watch(message, context):
    tally[b"watches"] += 1
    context.add_done_callback(lambda _: tally.subtract([b"watches"]))
    yield message
    await asyncio.Future()


async def join(requests, context):
    return b"".join([message async for message in requests])


async def sleep(message, context):
    tally[b"sleeps"] += 1
    await asyncio.sleep(float(message))
    return message


async def reflect(message, context):
    metadata = [(f"got-{name}", value) for name, value in context.invocation_metadata() if name != "user-agent"]
    await context.send_initial_metadata(metadata)
    context.set_trailing_metadata(metadata)
    return b"%f" % context.time_remaining()


async def fail(message, context):
    await context.abort(CODES[int(message)], "café: 100%\n", (("details-bin", b"\0\xff"),))


async def report(message, context):
    return b"%d" % tally[message]


METHODS = {
    "Echo": grpc.stream_stream_rpc_method_handler(echo),
    "Join": grpc.stream_unary_rpc_method_handler(join),
    **{method.__name__.title(): grpc.unary_stream_rpc_method_handler(method) for method in (count, watch)},
    **{each.__name__.title(): grpc.unary_unary_rpc_method_handler(each) for each in (sleep, reflect, fail, report)},
}


async def main() -> None:
    options = [(f"grpc.{name}", int(value)) for name, value in (word.split("=") for word in sys.argv[2:])]
    services = [grpc.method_handlers_generic_handler(name, METHODS) for name in ("open", "temporary", "secret")]
    server = grpc.aio.server(handlers=services, options=[("grpc.max_receive_message_length", -1), *options])
    server.add_insecure_port(f"0.0.0.0:{sys.argv[1]}")
    await server.start()
    print("ready", flush=True)
    if await asyncio.to_thread(sys.stdin.readline):
        await server.stop(60)
    os.kill(os.getpid(), signal.SIGKILL)


asyncio.run(main())
