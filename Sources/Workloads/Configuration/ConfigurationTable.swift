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
            explanation: "The file's schema. It is the first key of every file.",
            read: { _, _, _ in }, value: { _ in .text("\(WorkloadConfiguration.schema)") },
            differs: { _, _ in false }, copy: { _, _ in }, extend: { _, _ in }),
        ConfigurationKey(
            name: "workload", form: .workload, change: .fixed,
            flag: Flag("--name", "[NAMESPACE/]NAME", "its name; without one it may call, but not serve"),
            example: "web",
            explanation:
                "The workload's name: 1 to 63 of a-z, 0-9 and -. Others reach it as `web` or `web.mesh`.",
            read: { (text, names, configuration) throws(ConfigurationError) in
                configuration.workload = try ConfigurationGrammar.workload(
                    namespace: names.namespace, name: text)
            },
            value: { .text($0.workload.name) },
            differs: { $0.workload.name != $1.workload.name || $0.isNamed != $1.isNamed },
            copy: { ($1.workload, $1.isNamed) = ($0.workload, $0.isNamed) },
            extend: { ($1.workload, $1.isNamed) = ($0.workload, $0.isNamed) }),
        ConfigurationKey(
            name: "namespace", form: .namespace, change: .fixed,
            flag: Flag("--namespace", "NAMESPACE", "default: \"default\""), example: "shop",
            explanation: "The namespace of the workload, and of the names in this file that give none.",
            read: { (text, _, configuration) throws(ConfigurationError) in
                configuration.workload = try ConfigurationGrammar.workload(
                    namespace: text, name: configuration.workload.name)
            },
            value: { .text($0.workload.namespace) },
            differs: { $0.workload.namespace != $1.workload.namespace },
            copy: { $1.workload = $0.workload }, extend: { $1.workload = $0.workload }),
        .single(
            "version", \.version, .fixed, Flag("--workload-version", "TEXT", "its version"), example: "1.4.2",
            """
            The workload's version, as `mesh policy split`, policies, records and metrics name it. Without it, it is the tag of its \
            image: 1.4 for `web:1.4`.
            """, value: { .text($0) },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.version(text) }),
        .list(
            "command", \.command, form: .command, .atNextStart, example: "[nginx, -c, /etc/nginx/web.conf]",
            """
            The program and its arguments, a list entry each. No shell reads them, so that `$HOME` and `~` stay as \
            they are. The words after `--` override it.
            """,
            value: { .text($0) }, read: { text, _ in text }),
        .list(
            "programs", \.programs, form: .programs, .atNextStart, example: "worker: python3 worker.py",
            """
            In place of `command`: several programs behind one sidecar, which reach each other at 127.0.0.1. Each has a \
            name, and a command or `{command: [python3, worker.py], environment: {QUEUE: mail}, folder: jobs, restart: \
            on-failure}`. One that ends is started again, unless its `restart` is `on-failure` or `never`. The \
            certificate names the first one's executable. Each may have an `image` of its own, and with it `entrypoint`, \
            `user`, `volumes`, `devices`, `capabilities`, `read-only` and `stop-signal`. `needs: [proxy, "migrate:completed"]` waits for \
            others to start, or to succeed; a `helper: true` ends with the others. A program with its own `health` is restarted \
            alone when it is unhealthy, and with `ready` callers find the workload only while that program is ready, too.
            """,
            value: \.value,
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.program(text) }),
        .single(
            "ends", \.ends, .atNextStart, example: "any",
            """
            The program whose end ends the workload: `all`, once none of them is started again; `any`, with the first; \
            or the name of one. Its exit code is that program's.
            """,
            value: { .text($0) },
            read: { (text, _) throws(ConfigurationError) in
                let word = text.lowercased()
                return word == "all" || word == "any" ? word : try ConfigurationGrammar.programName(text)
            }),
        .single(
            "user", \.user, .fixed,
            Flag("--user", "USER", "auto, keep, root or (when started by root) a Unix user"),
            example: "www-data",
            """
            The Unix user that the program sees itself as: `keep`, the one who starts it; `root`; or, when root starts \
            it, any user's name. `auto` is `root` for root, and `keep` for all others. With an `image` it is one of the \
            image's users, as docker has it: `www-data`, `1000` or `1000:1000`; `auto` is the one that the image names.
            """,
            value: { .text($0 == .automatic ? "auto" : $0.spelling) },
            read: { (text, _) throws(ConfigurationError) in try WorkloadConfiguration.User(parsing: text) }),
    ]

    private static let flows: [ConfigurationKey] = [
        .list(
            "serves", \.serves, form: .ports, .live,
            Flag("--serve", "PORT[/udp]", "a port that it listens on; 80:8080 for callers who dial 80"),
            example: "8080",
            """
            The ports that the program listens on. `8080` is `8080/tcp`; `{port: 8080, protocol: tcp}` says the same. `auto`, \
            the default, serves all TCP ports on which the program listens to the callers that \
            `accepts` names, except those on 127.0.0.1 alone. UDP has to be named. `any` serves UDP ports, too, and where \
            a program of the host's listens on 127.0.0.1 alone, those. `80:8080` (or `{port: 80, to: 8080}`) has callers dial 80 where \
            the program listens on 8080. Of a range, `50000-50100/udp`, the ports that the program has open are served.
            """, none: "auto", value: { .text($0.description) },
            read: { (text, _) throws(ConfigurationError) in
                text.lowercased() == "any" ? .any : try ServicePort(parsing: text)
            }
        ).withTargets(),
        .list(
            "accepts", \.accepts, form: .callers, .live,
            Flag("--accept", "WHO[:PORT,…]", "workloads that may call it, and on which ports"),
            example: "client:8080",
            """
            The workloads that may call this one, on all ports of `serves` or on those named: `client`, \
            `client:8080,8081` or `{from: client, ports: [8080]}`. `*` is every workload of the own namespace, \
            `shop/*` every one of another, `*/*` every one there is. All others are refused.
            """,
            value: { accept in
                let from = ("from", ConfigurationValue.text(accept.from.description))
                let ports = ConfigurationValue.list(accept.ports.map { .text("\($0)") })
                return .fields(accept.ports.isEmpty ? [from] : [from, ("ports", ports)])
            },
            // A flag replaces the file's entry for the same caller.
            replaces: { $0.from == $1.from },
            read: { (text, names) throws(ConfigurationError) in
                try WorkloadConfiguration.Accept(
                    parsing: text, namespace: names.namespace, trustDomain: names.trustDomain)
            }),
        .list(
            "calls", \.calls, .live,
            Flag(
                "--call", "NAME[:PORT]",
                "workloads that it may call; with a port, the call waits for its callee"),
            example: "db:5432",
            """
            The workloads that this one may call, as `db.mesh`. With a port, a connection is taken at once and waits \
            for the callee. Other names of the mesh don't exist for the program.
            """,
            value: { .text($0.spelling) },
            read: { (text, names) throws(ConfigurationError) in
                try WorkloadConfiguration.Call(
                    parsing: text, namespace: names.namespace, trustDomain: names.trustDomain)
            }),
        .list(
            "egress", \.egress, .live,
            Flag(
                "--egress", "WHERE[:PORT]",
                "a host, a network, lan or public: where it may go outside the mesh"),
            example: "api.example.com:443",
            """
            Where the program may go outside the mesh: names, IPv4 addresses, networks (`10.0.0.0/8:5432`), `lan` (the \
            private networks that the host is in) or `public` (everything but the host itself, its links and private \
            addresses). A port or a range follows the colon, `8000-8100`; without it, all are open. A name never \
            opens a private address, and a network never the host itself: list such an address. `localhost` is the \
            workload's own. An IPv6 address has no effect, and gets a warning.
            """,
            value: { .text($0.spelling) },
            read: { (text, _) throws(ConfigurationError) in try WorkloadConfiguration.Egress(parsing: text) }),
        .list(
            "publish", \.publish, form: .publications, .live,
            Flag("--publish", "[PORT:]PORT", "a port of this host that leads to it, such as 80:8080"),
            example: "443:8443",
            """
            The ports of the host that lead to the program, for clients outside the mesh: `8080`, `443:8443` (the host's, \
            then the program's), `127.0.0.1:80:8080` or `53/udp`. `{port: 443, to: 8443, from: [192.0.2.0/24]}` takes \
            connections of those networks alone; `proxy: v2` (or `v1`) tells the program of its clients by the PROXY \
            protocol, and `accept-proxy: true` requires such a header from the clients. With `own-host: true` only the instance on the port's own host answers. `443:web:8443` leads to a workload \
            that `calls` names; a launch with such lines alone needs no command.
            """,
            value: { $0.value },
            replaces: { $0.collides(with: $1) },
            read: { (text, names) throws(ConfigurationError) in
                try Publication(parsing: text, namespace: names.namespace)
            }),
        .single(
            "datapath", \.datapath, .fixed,
            Flag("--datapath", "PATH", "auto, veth or slirp", words: ["auto", "veth", "slirp"]),
            example: "slirp",
            """
            How the program's connections reach the sidecar: `veth`, by the kernel; `slirp`, by a user-space TCP/IP stack, where \
            the kernel permits no more. `auto` takes the first that works. [datapaths.md](datapaths.md) lists the differences.
            """,
            value: { .text($0.rawValue) },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.datapath(text) }),
    ]

    private static let state: [ConfigurationKey] = [
        .single(
            "consistency", \.consistency, .fixed,
            Flag(
                "--consistency", "KIND", "none, eventual, strong or witness: of its state at state.mesh:6379",
                words: ["none", "eventual", "strong", "witness"]),
            example: "eventual",
            """
            The kind of state that the workload's instances share at `state.mesh:6379`, by Redis's protocol. `eventual`: each \
            answers by itself, and they merge. `strong`: they agree on each change, reads are \
            linearizable, and a majority has to be up. `witness`: this one votes in a strong state of two others, \
            so that either of them may fail, and holds none of it. `none`: there is no state.
            """,
            value: { .text($0.rawValue) },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.consistency(text) }),
        .single(
            "fsync", \.state.fsync, .fixed, example: "always",
            """
            When a change of the state is on the disk: `always`, before it is answered; `interval`, a tenth of a second \
            later; `none`, when the kernel sees fit. Under `consistency: strong` it is `always`.
            """,
            value: { .text($0.rawValue) },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.fsync(text) }),
        .single(
            "conditional", \.state.conditional, .fixed, example: "warn",
            """
            How to treat commands that are atomic on their own replica only (`SET NX`, `WATCH`, scripts): `allow`, \
            `warn` in the sidecar's log, or `deny`.
            """,
            value: { .text($0.rawValue) },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.conditional(text) }),
        .single(
            "memory", \.state.memory, .fixed, example: "1GiB",
            """
            The memory that the state may take, with its metadata; writes beyond are refused. `256MiB`, `256MB`, `256Mi` and `256m` \
            are equal, as in docker: a unit is always 1,024 of the next smaller one.
            """,
            value: { .text("\($0)") },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.memory(text) }),
        .single(
            "replicas", \.state.replicas, .fixed, example: "5",
            """
            Under `consistency: strong`: how many instances vote on each change, 3 by default. Of three, one may \
            fail; of five, two. Further instances have all of the state, and don't vote.
            """,
            value: { .text("\($0)") },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.replicas(text) }),
    ]

    private static let sidecar: [ConfigurationKey] = [
        .list(
            "sockets", \.sockets, .fixed,
            Flag("--socket", "PATH", "a unix socket that stays reachable for it"),
            example: "/run/postgresql",
            "The unix sockets of the host, or directories of them, that are otherwise hidden from the program.",
            value: { .text($0) },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.socketPath(text) }),
        .list(
            "run-directories", \.runDirectories, .fixed,
            Flag("--run-directory", "NAME", "a directory in /run that it shares with the host"),
            example: "gunicorn",
            """
            Directories in /run that are made before the program starts, for its user. The host and other workloads see them, \
            whereas a directory that the program itself makes directly in /run is private.
            """,
            value: { .text($0) },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.runDirectory(text) }),
        .list(
            "listen", \.listen, .fixed,
            Flag("--listen", "ADDRESS:PORT", "where its sidecar listens for peers"), example: "0.0.0.0:7500",
            """
            The address at which the sidecar listens for peers, which a firewall has to let in. Callers of the same host then come this \
            way, too, and their bytes are encrypted like all others. Without it, a free port \
            of all addresses.
            """,
            value: { .text($0) },
            read: { (text, _) throws(ConfigurationError) in
                try ConfigurationGrammar.endpoint(text, allowsAnyAddress: true)
            }),
        .list(
            "advertise", \.advertise, .fixed,
            Flag("--advertise", "ADDRESS:PORT", "the address that peers dial instead"),
            example: "192.0.2.7:7500",
            "The addresses that peers are told to dial in place of those of `listen`, as behind a NAT.",
            value: { .text($0) },
            read: { (text, _) throws(ConfigurationError) in
                try ConfigurationGrammar.endpoint(text, allowsAnyAddress: false)
            }),
        .single(
            "records", \.records, .live,
            Flag(
                "--records", "KIND", "optional, or required: no new flow while its records can't be written",
                words: ["optional", "required"]),
            example: "required",
            "How to treat new flows while their records can't be written: `optional`, they open; `required`, none does.",
            value: { .text($0.rawValue) },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.recordKeeping(text) }),
        .single(
            "records-kept", \.recordBound, .atNextStart, example: "1GiB,days=365",
            """
            How much is kept of the workload's records, those of ended instances included, and for how long; `128MiB` and 90 \
            days without it.
            """,
            value: { .text($0.description) },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.recordBound(text) }),
        .single(
            "otlp", \.telemetry, .live,
            Flag("--otlp", "URL", "where spans of its flows go, such as http://127.0.0.1:4318, or none"),
            example: "http://127.0.0.1:4318",
            "The OpenTelemetry collector that is sent a span of each flow, by OTLP over HTTP; `none` for nobody.",
            value: { .text($0?.description ?? "none") },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.telemetry(text) }),
        .single(
            "log", \.log, .atNextStart,
            Flag(
                "--log", "SIZE",
                "keep its output for mesh logs, such as 10mb a file, or file; not of a terminal"),
            example: "10MiB",
            """
            How much of the program's output is kept for `mesh logs`, where its standard output isn't a terminal: the size \
            of a file, of which there are five, or three by `10mb,keep=3` (docker's `max-size` and `max-file`). `file` is \
            `20mb`. The output then goes to those files alone.
            """,
            value: { .text($0?.description ?? "none") },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.outputKeeping(text) }),
    ]

    /// For `mesh apply` alone.
    private static let keeping: [ConfigurationKey] = [
        .single(
            "health", \.health, form: .health, .ofKeeping, example: "http://localhost:8080/health",
            """
            The program's health check for `mesh apply`: a page or port of its own \
            (`tcp://localhost:5432`), or a command that runs inside, such as `[pg_isready, -q]`. The long form: \
            `{test: …, interval: 30s, timeout: 30s, retries: 3, start-period: 0s, restart: true}`, as in docker's \
            `healthcheck`; `restart: false` leaves an unhealthy program alone.
            """,
            value: { $0?.value ?? .text("none") },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.healthCheck(text) }),
        .single(
            "restart", \.restart, .ofKeeping, example: "on-failure",
            """
            When `mesh apply` restarts the program: `always`, `on-failure` (not after exit code 0, nor a \
            signal that asks it to end) or `never`, which docker calls `no`.
            """,
            value: { .text($0.rawValue) },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.restart(text) }),
        .list(
            "needs", \.needs, .ofKeeping, example: "db:healthy",
            """
            The workloads that `mesh apply` waits for before it starts this one: `db` or `db:started` runs, \
            `db:healthy` passes its `health` check, `migrate:completed` has ended with exit code 0. This doesn't permit \
            calls to them; `calls` does.
            """,
            value: { .text($0.spelling) },
            read: { (text, names) throws(ConfigurationError) in
                try ConfigurationGrammar.need(text, namespace: names.namespace)
            }),
    ]
}
