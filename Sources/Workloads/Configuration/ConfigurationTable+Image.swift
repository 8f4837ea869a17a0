// The keys of a workload's configuration that concern images, names and places.

import Primitives

extension ConfigurationKey {
    static let image: [ConfigurationKey] = [
        .single(
            "image", \.image.name, .fixed,
            Flag("--image", "IMAGE", "the image whose program and files it has, such as nginx:1.27"),
            example: "nginx:1.27",
            """
            The image whose files the program sees in place of the host's, by docker's names. `mesh image pull` brings it. \
            Without `command` it runs what the image says.
            """,
            value: { .text($0.isEmpty ? "none" : $0) },
            read: { (text, _) throws(ConfigurationError) in
                text.lowercased() == "none" ? "" : try ImageName(parsing: text).familiar
            }),
        .list(
            "entrypoint", \.image.entrypoint, form: .command, .atNextStart, example: "[/entrypoint.sh]",
            """
            In place of the image's own entrypoint, which gets `command` as its arguments. `[""]` runs `command` alone.
            """,
            value: { .text($0) }, read: { text, _ in text }),
        .list(
            "environment", \.image.environment, form: .pairs, .atNextStart,
            Flag("--env", "NAME=VALUE", "a variable for it"), example: "TZ=UTC",
            """
            Variables for the program: `{TZ: UTC}` or `[TZ=UTC]`. A host program also inherits those \
            of `mesh-launch`, and an image's program those of the image.
            """,
            value: { .text($0) },
            replaces: { $0.prefix { $0 != "=" } == $1.prefix { $0 != "=" } },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.variable(text) }),
        .single(
            "folder", \.image.directory, .atNextStart,
            Flag("--workdir", "DIR", "where it begins, if not here"), example: "/srv",
            "The directory that the program begins in, if not the launcher's, or the image's.",
            value: { .text($0.isEmpty ? "none" : $0) },
            read: { (text, _) throws(ConfigurationError) in text.lowercased() == "none" ? "" : text }),
        .list(
            "volumes", \.image.volumes, .fixed,
            Flag("--volume", "SOURCE:DIR", "a volume to mount in its image, such as data:/var/lib/data"),
            example: "data:/var/lib/data",
            """
            Volumes to mount in the image: `data:/var/lib/data`, a volume that mesh keeps for the \
            namespace; `./www:/srv/www:ro`, a directory or file of the host's; `memory:/run:size=64m`, in memory alone; \
            `memory/cache:/cache`, the same, shared by the workload's `programs`; `memory/docker.sock:/var/run/docker.sock`, \
            mesh's read-only Docker API for the namespace; `memory/disk.cache:/cache`, an instance's own directory on the disk, \
            which outlives restarts (`disk-once.cache` doesn't). With `:rslave`, which is stored as `:rbind,consistent`, a writable \
            directory of the host's shows later mounts.
            """,
            value: { .text($0.spelling) },
            replaces: { $0.target == $1.target },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.volume(text) }),
        .list(
            "devices", \.image.devices, .fixed,
            Flag(
                "--device", "DEVICE", "a device of this host for it, such as /dev/dri or nvidia.com/gpu=all"),
            example: "/dev/ttyUSB0:/dev/modem",
            """
            The devices of the host that the program needs: `/dev/dri`, `/dev/ttyUSB0:/dev/modem` (the host's, then the \
            image's), or by their names in a CDI file, `nvidia.com/gpu=0` or `gpu=all`. `mesh apply` runs it on a host that \
            has them.
            """,
            value: { .text($0.spelling) },
            read: { (text, _) throws(ConfigurationError) in try Device(parsing: text) }),
        .single(
            "hostname", \.image.hostName, .fixed, example: "web-1",
            "The hostname that a program of an image sees, if not the workload's name (`web`, `web-2`, …).",
            value: { .text($0.isEmpty ? "none" : $0) },
            read: { (text, _) throws(ConfigurationError) in
                text.lowercased() == "none" ? "" : try ConfigurationGrammar.hostName(text)
            }),
        .list(
            "capabilities", \.image.capabilities, .fixed, example: "NET_ADMIN",
            """
            Capabilities to add to docker's usual ones (`NET_ADMIN`), or to drop (`-CHOWN`, `-ALL`). They hold \
            in the workload's own namespaces alone.
            """,
            value: { .text($0) },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.capability(text) }),
        .single(
            "read-only", \.image.isReadOnly, .fixed, example: "true",
            "Whether the image's files are read-only, apart from volumes.",
            value: { .text($0 ? "true" : "false") },
            read: { (text, _) throws(ConfigurationError) in
                try ConfigurationGrammar.flag(text, of: "read-only")
            }),
        .single(
            "stop-signal", \.image.stopSignal, .atNextStart, example: "SIGQUIT",
            "The signal that the program gets in place of SIGTERM, if not the one that its image names.",
            value: { .text($0.isEmpty ? "none" : $0) },
            read: { (text, _) throws(ConfigurationError) in
                text.lowercased() == "none" ? "" : try ConfigurationGrammar.stopSignal(text)
            }),
        .decision(
            "init", \.hasInit, .atNextStart,
            "Whether an image's program runs below an init that reaps orphans, and not as [process 1](../guides/images.md#process-1)."
        ),
    ]

    static let knownNames: [ConfigurationKey] = [
        .list(
            "names", \.names, form: .pairs, .live, example: "database=db",
            """
            Other names by which the program asks for workloads, addresses or hosts outside: `{database: db, printer: \
            192.0.2.7}`. A name that stands twice, `[page=web-a, page=web-b]`, leads to either, and to those that answer \
            before others; where each also has a name below it (`a.page`), it has all their addresses. \
            They permit nothing; `calls` and `egress` do. Names of addresses change only with a new start.
            """,
            value: { .text($0.spelling) },
            replaces: { $0.name == $1.name },
            read: { (text, names) throws(ConfigurationError) in
                try ConfigurationGrammar.knownName(text, namespace: names.namespace)
            }),
        .decision(
            "instance-addresses", \.hasInstanceAddresses, .ofKeeping,
            """
            Whether each of several instances has [an address and a name of its own](../guides/networking.md#instances). Services of \
            compose files and manifests have them.
            """),
    ]

    static let places: [ConfigurationKey] = [
        ConfigurationKey(
            name: "instances", form: .pairs, change: .ofKeeping, flag: nil, example: "3",
            explanation: """
                How many instances `mesh apply` runs, over all hosts of the domain; `each-host` is one on every host. `{least: 2, \
                most: 10, processor: 70%}` scales their number so that each uses 70% of the processor time that \
                it `reserves`; `memory` works, too, and so do amounts in place of shares. `down: 5m` and `up: 1m` set \
                how long the load must last before the number falls or rises.
                """,
            read: { (text, _, configuration) throws(ConfigurationError) in
                try configuration.placement.readInstances(text)
            },
            value: { configuration in
                if let range = configuration.placement.range { return range.value }
                if case .number(let number) = configuration.placement.count { return .text("\(number)") }
                return .text("each-host")
            },
            differs: { $0.placement.count != $1.placement.count || $0.placement.range != $1.placement.range },
            copy: { ($1.placement.count, $1.placement.range) = ($0.placement.count, $0.placement.range) },
            extend: { ($1.placement.count, $1.placement.range) = ($0.placement.count, $0.placement.range) }),
        ConfigurationKey(
            name: "available", form: .pairs, change: .ofKeeping, flag: nil, example: "2",
            explanation: """
                How many instances stay ready while others are changed, or moved by `mesh hosts drain`: `2`, `50%`, or `{missing: 1}` for \
                all but one. Workloads with the same `group` are counted together: `{missing: 1, group: db}`.
                """,
            read: { (text, _, configuration) throws(ConfigurationError) in
                try InstanceBudget.read(text, into: &configuration.placement.budget)
            },
            value: { $0.placement.budget?.value ?? .text("none") },
            differs: { $0.placement.budget != $1.placement.budget },
            copy: { $1.placement.budget = $0.placement.budget },
            extend: { $1.placement.budget = $0.placement.budget }),
        ConfigurationKey(
            name: "reserves", form: .pairs, change: .ofKeeping, flag: nil, example: "memory=512MiB",
            explanation: """
                The resources that each instance is expected to need, so that no host gets more than it has: `{memory: 512MiB, \
                processors: 0.5}`. It limits nothing; `limits` does.
                """,
            read: { (text, _, configuration) throws(ConfigurationError) in
                try ConfigurationGrammar.reserve(text, into: &configuration.placement.reserve)
            },
            value: { configuration in
                let reserve = configuration.placement.reserve
                return .list(
                    (reserve.memory > 0 ? [.text("memory=\(reserve.memory)")] : [])
                        + (reserve.processors > 0 ? [.text("processors=\(reserve.processors)m")] : []))
            },
            differs: { $0.placement.reserve != $1.placement.reserve },
            copy: { $1.placement.reserve = $0.placement.reserve },
            extend: { $1.placement.reserve = $0.placement.reserve }),
        .list(
            "hosts", \.placement.conditions, .ofKeeping, example: "disk=ssd",
            "The hosts on which it may run: names of hosts, any of which will do; `!b` for every host but b; or labels of hosts (`disk=ssd`, `disk!=ssd`), all of which have to hold.",
            value: { .text($0.spelling) },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.condition(text) }),
        .single(
            "exclusive", \.placement.isExclusive, .ofKeeping, example: "true",
            """
            Whether it must never run twice, even for a moment: it then stays on one host until `mesh hosts drain`. A \
            named volume implies this.
            """,
            value: { .text($0 ? "true" : "false") },
            read: { (text, _) throws(ConfigurationError) in
                try ConfigurationGrammar.flag(text, of: "exclusive")
            }),
        .single(
            "copies", \.placement.data.copies, .ofKeeping, example: "2",
            """
            On how many hosts its data is stored, its own host included. The copies are renewed every 10 s, or \
            each minute for much data. The program pauses for less than a second each time.
            """,
            value: { .text("\($0)") },
            read: { (text, _) throws(ConfigurationError) in try DataSettings.copies(text) }),
        .single(
            "pause", \.placement.data.pauseSeconds, .ofKeeping, example: "30s",
            """
            How long the program may be paused for a snapshot of its data, from 1s to 10m. Large files that keep changing need \
            more than a second. Its health checks rest meanwhile.
            """,
            value: { .text("\($0)s") },
            read: { (text, _) throws(ConfigurationError) in try DataSettings.pauseSeconds(text) }),
        .single(
            "independent", \.placement.data.isIndependent, .ofKeeping, example: "true",
            """
            Whether its data has a home and snapshots of its own. By default the services of a project that have `copies` or \
            `backup` share both, so that all their data is restored to one point in time.
            """,
            value: { .text($0 ? "true" : "false") },
            read: { (text, _) throws(ConfigurationError) in
                try ConfigurationGrammar.flag(text, of: "independent")
            }),
        .single(
            "takeover", \.placement.data.takesOver, .ofKeeping, example: "true",
            """
            Whether another host goes on by itself from the newest copy when the host with its data is lost. It needs \
            three hosts, and implies two `copies`. The program is killed whenever its host can't reach a majority for 4.5 s.
            """,
            value: { .text($0 ? "true" : "false") },
            read: { (text, _) throws(ConfigurationError) in
                try ConfigurationGrammar.flag(text, of: "takeover")
            }),
        ConfigurationKey(
            name: "backup", form: .pairs, change: .ofKeeping, flag: nil,
            example: "{to: /mnt/backups, keep: 14}",
            explanation: """
                Encrypted backups of its data by restic, `to` a directory, `host:NAME` or a repository such as `s3:…`. `at` is a \
                time as `schedule` has it, daily without it; `keep` the number of backups that stay, 7 without it; `before` a \
                shell's command that runs in the workload first; `password` a key of your own, in place of one that `mesh apply` \
                makes and prints. `trial: files` keeps the weekly trial from starting the service. Keys that begin with `AWS_` \
                or `B2_` are variables for restic.
                """,
            read: { (text, _, configuration) throws(ConfigurationError) in
                try BackupSettings.read(text, into: &configuration.placement.data.backup)
            },
            value: { $0.placement.data.backup?.value ?? .text("none") },
            differs: { $0.placement.data.backup != $1.placement.data.backup },
            copy: { $1.placement.data.backup = $0.placement.data.backup },
            extend: { $1.placement.data.backup = $0.placement.data.backup }),
        .list(
            "scratch", \.placement.data.exceptions.scratch, .ofKeeping, example: "[/cache]",
            "Mounts that may begin empty on any host, by their targets. They are neither copied nor backed up.",
            value: { .text($0) },
            read: { (text, _) throws(ConfigurationError) in try DataSettings.Exceptions.entry(text) }),
        .list(
            "shared", \.placement.data.exceptions.shared, .ofKeeping, example: "[/media]",
            "Mounts that show the same files on every host that has them, such as a share of a file server. They aren't copied.",
            value: { .text($0) },
            read: { (text, _) throws(ConfigurationError) in try DataSettings.Exceptions.entry(text) }),
        .list(
            "local", \.placement.data.exceptions.local, .ofKeeping, example: "[/library]",
            "Mounts that never leave their host, such as a library that is too large to copy. The workload stays with them.",
            value: { .text($0) },
            read: { (text, _) throws(ConfigurationError) in try DataSettings.Exceptions.entry(text) }),
    ]
}
