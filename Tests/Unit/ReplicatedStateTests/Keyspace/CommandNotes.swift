/// The text of docs/reference/redis-commands.md about clients and scripts, beside its tables.
enum CommandNotes {
    static let clients = [
        "- Pipelines have no length limit: pending replies may use a quarter of the workload's `memory`, and",
        "  queued requests another quarter. A client that reads no replies for 30 s while its request queue",
        "  is full is disconnected, and this is logged. So is a subscriber that doesn't read its messages.",
        "- `PUBLISH` and `PUBSUB` report only the subscribers at the client's own instance, as in a Redis",
        "  cluster. Subscribers of other instances and [workloads](../guides/redis-state.md#channels)",
        "  receive the message too.",
        "- A reply is limited to `memory` or 64 MiB, whichever is larger; a longer reply is an error. A",
        "  request is limited to 64 MiB, with as many arguments as fit in `memory`.",
        "- `POST` and `Host:` close the connection without a reply, as in Redis, so that a program that",
        "  fetches URLs for others can't be tricked into sending commands.",
        "- `CLIENT TRACKING` (client-side caching) supports all options. Changes at other replicas and",
        "  expiry also send invalidations. Up to a million keys are tracked, in at most an eighth of",
        "  `memory`; a key that is evicted from that table is invalidated.",
        "- In a strong state `NOLOOP` has no effect, and a read that runs on the leader is invalidated right",
        "  after its reply. That applies to reads in a script, which must declare its keys, and in a",
        "  transaction or pipeline that also writes.",
    ]

    static let scripts = [
        "- Lua 5.1 with `bit`, `struct` and `cmsgpack`, and `cjson` if Debian's lua-cjson is installed. A",
        "  script is limited to 5 s and 200 million instructions, and its calls and its reply to 64 MiB",
        "  each.",
        "- Other clients wait while a script or function runs. After 1.5 s their requests fail with `BUSY`",
        "  without running (in a strong state, at every replica). Some requests still wait for the script to",
        "  finish: those in flight during its first 20 ms, inside an open transaction, or above 64 KiB.",
        "  `SCRIPT KILL` and `FUNCTION KILL` have no effect.",
        "- Loading a library is limited to 20 million instructions.",
        "- `coroutine` is not available. `redis.breakpoint`, `redis.debug` and `redis.set_repl` do nothing.",
        "- `struct` reads signed integers of 9 to 15 bytes correctly; Redis gets their sign wrong.",
    ]

    /// Missing commands, with the clients that send them automatically.
    static let asked = [
        "Clients and tools call some of these by themselves:",
        "",
        "- `CLIENT MAINT_NOTIFICATIONS` (go-redis, redis-py): Redis 7.0 lacks it too, and both clients work",
        "  without it.",
        "- `SENTINEL`, `CLUSTER`: libraries that are told to look for a cluster. Configure a single server.",
        "- `LATENCY HISTOGRAM`: redis_exporter. `INFO commandstats`, `SLOWLOG` and `LATENCY LATEST` are there.",
        "",
        "Each test of Redis's, Valkey's and redis-py's suites that fails here is named, with its reason, in",
        "[Tests/Conformance/Suites/expected](../../Tests/Conformance/Suites/expected).",
    ]
}
