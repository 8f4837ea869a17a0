/// The text of docs/reference/redis-commands.md about clients and scripts, beside its tables.
enum CommandNotes {
    static let clients = [
        "- A pipeline may be as long as clients like: replies wait up to a quarter of the workload's `memory`, and requests",
        "  behind them up to another. A client that reads no replies for 30 s, while no more of its requests can be taken,",
        "  is disconnected, and the log says so. So is a subscriber that doesn't read what is published.",
        "- `PUBLISH` answers with the number of subscribers at the client's own instance, and `PUBSUB` tells of those alone, as in a",
        "  Redis cluster. Those of other instances, and of [other workloads](../guides/redis-state.md#channels), hear the message too.",
        "- One reply may be as long as `memory`, 64 MiB at least; a longer one is an error. A request has 64 MiB, however",
        "  many words these are, as far as `memory` has room for them.",
        "- `POST` and `Host:` end a connection without an answer, as in Redis: a program that fetches URLs for others could be",
        "  made to send commands by them.",
        "- `CLIENT TRACKING` is there with all its options, for caches on the client's side. A client is told of what other",
        "  replicas change too, and of keys that expire. A million names of keys are remembered, and no more than an eighth",
        "  of `memory` holds; one that has to leave is told as if it had changed.",
        "- In a strong state `NOLOOP` has no effect, and a read that the leader runs is invalidated right behind its reply:",
        "  one in a script, or beside a write in a transaction or a pipeline. A script has to declare its keys for that.",
    ]

    static let scripts = [
        "- Lua 5.1 with `bit`, `struct`, `cmsgpack`, and `cjson` where Debian's lua-cjson is installed. A script has 5 s and",
        "  200 million instructions, and its calls and its reply 64 MiB each.",
        "- Other clients wait while a script or a function runs. After 1.5 s their requests are answered `BUSY`, and don't run;",
        "  in a strong state at every replica. These wait for the script's end all the same: requests that were on their way in its",
        "  first 20 ms, those inside an open transaction, and those above 64 KiB. `SCRIPT KILL` and `FUNCTION KILL` end nothing.",
        "- The code of a library has 20 million instructions while it is loaded.",
        "- `coroutine` isn't there. `redis.breakpoint` and `redis.debug` do nothing, and `redis.set_repl` has nothing to choose.",
        "- `struct` reads signed integers of 9 to 15 bytes as they were written, where Redis mistakes their sign.",
    ]

    /// Missing commands, with the clients that send them automatically.
    static let asked = [
        "Clients and tools call some of these by themselves:",
        "",
        "- `CLIENT MAINT_NOTIFICATIONS` (go-redis, redis-py): Redis 7.0 hasn't got it either. They go on without.",
        "- `SENTINEL`, `CLUSTER`: libraries that are told to look for a cluster. Configure a single server.",
        "- `LATENCY HISTOGRAM`: redis_exporter. `INFO commandstats`, `SLOWLOG` and `LATENCY LATEST` are there.",
        "",
        "Each test of Redis's, Valkey's and redis-py's suites that fails here is named, with its reason, in",
        "[Tests/Conformance/Suites/expected](../../Tests/Conformance/Suites/expected).",
    ]
}
