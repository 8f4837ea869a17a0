// The keys of a workload's configuration, in the order in which they are printed.

import Identity
import Primitives

extension ConfigurationKey {
    package static let all =
        names + image + flows + network + knownNames + state + channels + sidecar + keeping + times + limits
        + places + [site]

    private static let names: [ConfigurationKey] = [
        ConfigurationKey(
            name: "mesh", form: .schema, change: .fixed, flag: nil, example: "1",
            explanation: "The schema version. It must be the first key of every file.",
            read: { _, _, _ in }, value: { _ in .text("\(WorkloadConfiguration.schema)") },
            differs: { _, _ in false }, copy: { _, _ in }, extend: { _, _ in }),
        ConfigurationKey(
            name: "workload", form: .workload, change: .fixed,
            flag: CommandLineFlag(
                "--name", "[NAMESPACE/]NAME", "the workload's name; required to accept connections"),
            example: "web",
            explanation:
                "The workload's name: 1 to 63 characters from a-z, 0-9 and -. Others reach it as `web` "
                + "or `web.mesh`.",
            read: { (text, names, configuration) throws(ConfigurationError) in
                configuration.workload = try ConfigurationGrammar.parseWorkloadName(
                    namespace: names.namespace, name: text)
            },
            value: { .text($0.workload.name) },
            differs: { $0.workload.name != $1.workload.name || $0.isNamed != $1.isNamed },
            copy: { ($1.workload, $1.isNamed) = ($0.workload, $0.isNamed) },
            extend: { ($1.workload, $1.isNamed) = ($0.workload, $0.isNamed) }),
        ConfigurationKey(
            name: "namespace", form: .namespace, change: .fixed,
            flag: CommandLineFlag("--namespace", "NAMESPACE", "default: \"default\""), example: "shop",
            explanation: "The namespace of the workload, and of unqualified names in this file.",
            read: { (text, _, configuration) throws(ConfigurationError) in
                configuration.workload = try ConfigurationGrammar.parseWorkloadName(
                    namespace: text, name: configuration.workload.name)
            },
            value: { .text($0.workload.namespace) },
            differs: { $0.workload.namespace != $1.workload.namespace },
            copy: { $1.workload = $0.workload }, extend: { $1.workload = $0.workload }),
        .singleValueKey(
            "version", \.version, .fixed,
            CommandLineFlag("--workload-version", "TEXT", "the workload's version"),
            example: "1.4.2",
            """
            The workload's version, as used by `mesh policy split`, policies, records and metrics. Defaults \
            to the image tag: 1.4 for `web:1.4`.
            """, value: { .text($0) },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.parseVersion(text) }),
        .listKey(
            "command", \.command, form: .command, .atNextStart, example: "[nginx, -c, /etc/nginx/web.conf]",
            """
            The program and its arguments, as a list. No shell is involved, so `$HOME` and `~` aren't \
            expanded. Arguments after `--` override it.
            """,
            value: { .text($0) }, read: { text, _ in text }),
        .listKey(
            "programs", \.programs, form: .programs, .atNextStart, example: "worker: python3 worker.py",
            """
            Instead of `command`: several programs behind one sidecar, which reach each other at 127.0.0.1. \
            Each has a name, and a command or `{command: [python3, worker.py], environment: {QUEUE: mail}, \
            folder: jobs, restart: on-failure}`. A program that exits is restarted, unless its `restart` is \
            `on-failure` or `never`. The certificate names the first program's executable. Each may have its \
            own `image`, and with it `entrypoint`, `user`, `volumes`, `devices`, `capabilities`, `read-only` \
            and `stop-signal`. `needs: [proxy, "migrate:completed"]` waits for other programs to start or to \
            succeed. A program with `helper: true` stops when the others exit. A program with its own \
            `health` is restarted individually when unhealthy. With `ready`, the workload is reachable only \
            while that program is also ready.
            """,
            value: \.value,
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.parseProgram(text) }),
        .singleValueKey(
            "ends", \.ends, .atNextStart, example: "any",
            """
            When the workload exits: `all`, once no program is left to restart; `any`, when the first \
            program exits; or a program's name, when that program exits. The workload returns that program's \
            exit code.
            """,
            value: { .text($0) },
            read: { (text, _) throws(ConfigurationError) in
                let word = text.lowercased()
                return word == "all" || word == "any"
                    ? word : try ConfigurationGrammar.validateProgramName(text)
            }),
        .singleValueKey(
            "user", \.user, .fixed,
            CommandLineFlag("--user", "USER", "auto, keep, root or (when started by root) a Unix user"),
            example: "www-data",
            """
            The Unix user that the program sees itself as: `keep` (the invoking user), `root`, or any user \
            name if started by root. `auto` means `root` for root, and `keep` otherwise. With an `image`, it \
            is a user in the image, as in Docker: `www-data`, `1000` or `1000:1000`; `auto` is the image's \
            default user.
            """,
            value: { .text($0 == .automatic ? "auto" : $0.spelling) },
            read: { (text, _) throws(ConfigurationError) in try WorkloadConfiguration.User(parsing: text) }),
    ]

    private static let flows: [ConfigurationKey] = [
        .listKey(
            "serves", \.serves, form: .ports, .live,
            CommandLineFlag(
                "--serve", "PORT[/udp|/http]", "a port the program listens on; 80:8080 maps 80 to 8080"),
            example: "8080",
            """
            The ports that the program listens on. `8080` is short for `8080/tcp` or \
            `{port: 8080, protocol: tcp}`. `auto`, or no entry, exposes all listening TCP ports to the \
            callers in `accepts`, except ports bound only to 127.0.0.1. Beside another entry it has no effect. `any` also \
            exposes UDP ports, and a host program's ports on 127.0.0.1. With `80:8080` (or \
            `{port: 80, to: 8080}`), callers connect to 80 and the program listens on 8080. A range, \
            `50000-50100/udp`, exposes the ports in it that the program has open. On `8080/http`, or \
            `{port: 8080, protocol: http}`, mesh [authorizes, measures and balances each \
            request](../guides/http.md), and likewise on `grpc`; changing which ports are `http` requires a restart. \
            `8080/http,balance=connection`, or `balance: connection`, keeps each connection at one instance.
            """, none: "auto", value: { .text($0.description) },
            read: { (text, _) throws(ConfigurationError) in
                text.lowercased() == "any" ? .any : try ServicePort(parsing: text)
            }
        ).acceptingPortMappingsAndRanges(),
        .listKey(
            "accepts", \.accepts, form: .callers, .live,
            CommandLineFlag("--accept", "WHO[:PORT,…]", "workloads that may call it, and on which ports"),
            example: "client:8080",
            """
            The workloads that may call this workload, on all ports in `serves` or on the listed ports: \
            `client`, `client:8080,8081` or `{from: client, ports: [8080]}`. `*` matches all workloads in \
            the same namespace, `shop/*` all in `shop`, and `*/*` all workloads. Other callers are refused. \
            `eu/shop/web` and `eu/shop/*` name callers in the linked pool `eu`, which no other pattern matches. \
            `{from: client, requests: ["GET /items/*", "POST /orders"]}`, or \
            `client=GET /items/*, POST /orders`, allows only these requests, on `http` ports.
            """,
            value: { accept in
                let from = ("from", ConfigurationValue.text(accept.from.description))
                let ports = ConfigurationValue.list(accept.ports.map { .text("\($0)") })
                var fields: [(String, ConfigurationValue)] =
                    accept.ports.isEmpty ? [from] : [from, ("ports", ports)]
                if !accept.requests.isEmpty {
                    fields.append(("requests", .list(accept.requests.map { .text("\($0)") })))
                }
                return .fields(fields)
            },
            // An entry from a command-line flag replaces the config file's entry for the same caller.
            replaces: { $0.from == $1.from },
            read: { (text, names) throws(ConfigurationError) in
                try WorkloadConfiguration.InboundAccessRule(
                    parsing: text, namespace: names.namespace, trustDomain: names.trustDomain)
            }
        ).allowingRepeatedRequestRules(),
        .listKey(
            "calls", \.calls, .live,
            CommandLineFlag(
                "--call", "NAME[:PORT]",
                "workloads that it may call; with a port, the call waits for its callee"),
            example: "db:5432",
            """
            The workloads that this workload may call, by names such as `db.mesh`. With a port, a connection \
            is accepted immediately and waits for the callee. Other mesh names don't resolve. \
            `hq/billing/api` is in the linked pool `hq`, and has the name `api.billing.hq.pool.mesh`.
            """,
            value: { .text($0.spelling) },
            read: { (text, names) throws(ConfigurationError) in
                try WorkloadConfiguration.OutboundAccessRule(
                    parsing: text, namespace: names.namespace, trustDomain: names.trustDomain)
            }),
        .listKey(
            "egress", \.egress, .live,
            CommandLineFlag(
                "--egress", "WHERE[:PORT]",
                "allowed external destination: host, network, lan or public"),
            example: "api.example.com:443",
            """
            The destinations that the program may reach outside the mesh: names, IPv4 addresses, networks \
            (`10.0.0.0/8:5432`), `lan` (the host's private networks) or `public` (everything but the host \
            itself, its links and private addresses). A port or range (`8000-8100`) may follow a colon; the \
            default is all ports. A name never allows a private address, and a network never allows the host \
            itself: list such addresses explicitly. `localhost` is the workload itself. An IPv6 address has \
            no effect, and causes a warning.
            """,
            value: { .text($0.spelling) },
            read: { (text, _) throws(ConfigurationError) in try WorkloadConfiguration.Egress(parsing: text) }),
        .listKey(
            "publish", \.publish, form: .publications, .live,
            CommandLineFlag("--publish", "[PORT:]PORT", "publish a port on this host, such as 80:8080"),
            example: "443:8443",
            """
            The host ports that are forwarded to the program, for clients outside the mesh: `8080`, \
            `443:8443` (host port, then program port), `127.0.0.1:80:8080` or `53/udp`. \
            `{port: 443, to: 8443, from: [192.0.2.0/24]}` accepts connections only from those networks. \
            `proxy: v2` (or `v1`) passes client addresses to the program using the PROXY protocol, and \
            `accept-proxy: true` requires that header from clients. With `own-host: true`, each host \
            forwards only to its local instance. `443:web:8443` forwards to a workload listed in `calls`; a \
            launch with only such entries needs no command.
            """,
            value: { $0.value },
            replaces: { $0.collides(with: $1) },
            read: { (text, names) throws(ConfigurationError) in
                try PortPublication(parsing: text, namespace: names.namespace)
            }),
        .singleValueKey(
            "datapath", \.datapath, .fixed,
            CommandLineFlag("--datapath", "PATH", "auto, veth or slirp", words: ["auto", "veth", "slirp"]),
            example: "slirp",
            """
            How the program's connections reach the sidecar: `veth`, through the kernel; or `slirp`, through \
            a user-space TCP/IP stack, if the kernel doesn't permit `veth`. `auto` uses the first that \
            works. [datapaths.md](datapaths.md) lists the differences.
            """,
            value: { .text($0.rawValue) },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.parseDatapath(text) }),
    ]

    private static let state: [ConfigurationKey] = [
        .singleValueKey(
            "consistency", \.consistency, .fixed,
            CommandLineFlag(
                "--consistency", "KIND", "state at state.mesh:6379: none, eventual, strong or witness",
                words: ["none", "eventual", "strong", "witness"]),
            example: "eventual",
            """
            The kind of state that the workload's instances share at `state.mesh:6379`, using the Redis \
            protocol. `eventual`: each instance responds locally, and changes are merged. `strong`: \
            instances agree on each change, reads are linearizable, and a majority must be up. `witness`: \
            this instance stores no data, but votes in the strong state of two others, so that either may \
            fail. `none`: no state.
            """,
            value: { .text($0.rawValue) },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.parseConsistency(text) }),
        .singleValueKey(
            "fsync", \.state.fsync, .fixed, example: "always",
            """
            When state changes are flushed to disk: `always`, before the reply; `interval`, 0.1 s later; \
            `none`, when the kernel decides. `consistency: strong` implies `always`.
            """,
            value: { .text($0.rawValue) },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.parseFsyncPolicy(text) }),
        .singleValueKey(
            "conditional", \.state.conditional, .fixed, example: "warn",
            """
            How to treat commands that are atomic on their own replica only (`SET NX`, `WATCH`, scripts): `allow`, \
            `warn` in the sidecar's log, or `deny`.
            """,
            value: { .text($0.rawValue) },
            read: { (text, _) throws(ConfigurationError) in
                try ConfigurationGrammar.parseConditionalPolicy(text)
            }),
        .singleValueKey(
            "memory", \.state.memory, .fixed, example: "1GiB",
            """
            The state's memory limit, including metadata; writes beyond it are refused. `256MiB`, `256MB`, \
            `256Mi` and `256m` are equal, as in Docker: units are powers of 1,024.
            """,
            value: { .text("\($0)") },
            read: { (text, _) throws(ConfigurationError) in
                try ConfigurationGrammar.parseStateMemoryLimit(text)
            }),
        .singleValueKey(
            "replicas", \.state.replicas, .fixed, example: "5",
            """
            With `consistency: strong`, the number of instances that vote on each change (default: 3). Three \
            tolerate one failure, and five tolerate two. Additional instances store the full state, but \
            don't vote.
            """,
            value: { .text("\($0)") },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.parseReplicaCount(text) }
        ),
    ]

    private static let sidecar: [ConfigurationKey] = [
        .listKey(
            "sockets", \.sockets, .fixed,
            CommandLineFlag("--socket", "PATH", "a host unix socket that the program may use"),
            example: "/run/postgresql",
            "The host's unix sockets, or directories of sockets, to expose to the program. They are "
                + "hidden by default.",
            value: { .text($0) },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.parseSocketPath(text) }),
        .listKey(
            "run-directories", \.runDirectories, .fixed,
            CommandLineFlag("--run-directory", "NAME", "a directory in /run that it shares with the host"),
            example: "gunicorn",
            """
            Directories to create in /run for the program's user before it starts. They are visible to the \
            host and other workloads, whereas a directory that the program itself creates directly in /run \
            is private.
            """,
            value: { .text($0) },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.parseRunDirectory(text) }
        ),
        .listKey(
            "listen", \.listen, .fixed,
            CommandLineFlag("--listen", "ADDRESS:PORT", "where its sidecar listens for peers"),
            example: "0.0.0.0:7500",
            """
            The address on which the sidecar listens for peers; the firewall must allow it. Callers on the \
            same host then use it too, and their traffic is also encrypted. Defaults to a free port on all \
            addresses.
            """,
            value: { .text($0) },
            read: { (text, _) throws(ConfigurationError) in
                try ConfigurationGrammar.validateEndpoint(text, allowsAnyAddress: true)
            }),
        .listKey(
            "advertise", \.advertise, .fixed,
            CommandLineFlag("--advertise", "ADDRESS:PORT", "the address to advertise to peers"),
            example: "192.0.2.7:7500",
            "The addresses advertised to peers instead of those in `listen`, for example behind NAT.",
            value: { .text($0) },
            read: { (text, _) throws(ConfigurationError) in
                try ConfigurationGrammar.validateEndpoint(text, allowsAnyAddress: false)
            }),
        .singleValueKey(
            "records", \.records, .live,
            CommandLineFlag(
                "--records", "KIND", "optional, or required: refuse flows that can't be recorded",
                words: ["optional", "required"]),
            example: "required",
            "How to treat new flows while their records can't be written: `optional` allows them, and "
                + "`required` refuses them.",
            value: { .text($0.rawValue) },
            read: { (text, _) throws(ConfigurationError) in
                try ConfigurationGrammar.parseFlowRecordRequirement(text)
            }),
        .singleValueKey(
            "records-kept", \.recordBound, .atNextStart,
            CommandLineFlag("--records-kept", "SIZE", "the space for its connection records, such as 8MiB"),
            example: "1GiB,days=365",
            """
            The maximum size and age of the workload's records, including those of exited instances. \
            Defaults to `128MiB` and 90 days.
            """,
            value: { .text($0.description) },
            read: { (text, _) throws(ConfigurationError) in
                try ConfigurationGrammar.parseRecordRetention(text)
            }),
        .singleValueKey(
            "otlp", \.telemetry, .live,
            CommandLineFlag("--otlp", "URL", "trace collector, such as http://127.0.0.1:4318, or none"),
            example: "http://127.0.0.1:4318",
            "The OpenTelemetry collector that receives a span for each flow, using OTLP over HTTP. "
                + "`none` disables it.",
            value: { .text($0?.description ?? "none") },
            read: { (text, _) throws(ConfigurationError) in
                try ConfigurationGrammar.parseTelemetryEndpoint(text)
            }),
        .singleValueKey(
            "log", \.log, .atNextStart,
            CommandLineFlag(
                "--log", "SIZE",
                "save non-terminal output for mesh logs: a size (10mb), or file"),
            example: "10MiB",
            """
            How much output is retained for `mesh logs`, if standard output isn't a terminal. The value is \
            the size of each of five log files; `10mb,keep=3` retains three (Docker's `max-size` and \
            `max-file`). `file` means `20mb`. Output then goes only to these files.
            """,
            value: { .text($0?.description ?? "none") },
            read: { (text, _) throws(ConfigurationError) in
                try ConfigurationGrammar.parseOutputRetention(text)
            }),
    ]

    /// The keys that take effect only under `mesh apply`.
    private static let keeping: [ConfigurationKey] = [
        .singleValueKey(
            "health", \.health, form: .health, .ofKeeping, example: "http://localhost:8080/health",
            """
            The program's health check for `mesh apply`: a local URL or port (`tcp://localhost:5432`), or a \
            command that runs in the workload, such as `[pg_isready, -q]`. The long form: \
            `{test: …, interval: 30s, timeout: 30s, retries: 3, start-period: 0s, restart: true}`, as in \
            Docker's `healthcheck`. With `restart: false`, an unhealthy program keeps running.
            """,
            value: { $0?.value ?? .text("none") },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.parseHealthCheck(text) }),
        .singleValueKey(
            "restart", \.restart, .ofKeeping, example: "on-failure",
            """
            When `mesh apply` restarts the program: `always`, `on-failure` (not after exit code 0 or a stop \
            signal) or `never`, which Docker calls `no`.
            """,
            value: { .text($0.rawValue) },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.parseRestartPolicy(text)
            }),
        .listKey(
            "needs", \.needs, .ofKeeping, example: "db:healthy",
            """
            The workloads that `mesh apply` waits for before starting this workload: `db` or `db:started` \
            must be running, `db:healthy` must pass its `health` check, and `migrate:completed` must have \
            exited with code 0. This doesn't permit calls to them; `calls` does.
            """,
            value: { .text($0.spelling) },
            read: { (text, names) throws(ConfigurationError) in
                try ConfigurationGrammar.parseStartDependency(text, namespace: names.namespace)
            }),
    ]
}
