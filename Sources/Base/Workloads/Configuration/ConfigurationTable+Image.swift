// The configuration keys for images, DNS aliases, and the placement of instances and data on hosts.

import Primitives

extension ConfigurationKey {
    static let image: [ConfigurationKey] = [
        .singleValueKey(
            "image", \.image.name, .fixed,
            CommandLineFlag("--image", "IMAGE", "the image to run, such as nginx:1.27"),
            example: "nginx:1.27",
            """
            The container image to run, named as in Docker. The program sees the image's files instead of \
            the host's. `mesh image pull` downloads it. Without `command`, the image's default command runs.
            """,
            value: { .text($0.isEmpty ? "none" : $0) },
            read: { (text, _) throws(ConfigurationError) in
                text.lowercased() == "none" ? "" : try ContainerImageName(parsing: text).shortName
            }),
        .listKey(
            "entrypoint", \.image.entrypoint, form: .command, .atNextStart, example: "[/entrypoint.sh]",
            """
            Overrides the image's entrypoint, which receives `command` as its arguments. `[""]` runs \
            `command` directly.
            """,
            value: { .text($0) }, read: { text, _ in text }),
        .listKey(
            "environment", \.image.environment, form: .pairs, .atNextStart,
            CommandLineFlag("--env", "NAME=VALUE", "set an environment variable"), example: "TZ=UTC",
            """
            Environment variables: `{TZ: UTC}` or `[TZ=UTC]`. A host program also inherits the environment \
            of `mesh-launch`, and a container that of its image.
            """,
            value: { .text($0) },
            replaces: { $0.prefix { $0 != "=" } == $1.prefix { $0 != "=" } },
            read: { (text, _) throws(ConfigurationError) in
                try ConfigurationGrammar.parseEnvironmentVariable(text)
            }),
        .singleValueKey(
            "folder", \.image.directory, .atNextStart,
            CommandLineFlag("--workdir", "DIR", "the program's working directory"), example: "/srv",
            "The program's working directory. Defaults to the launcher's, or the image's.",
            value: { .text($0.isEmpty ? "none" : $0) },
            read: { (text, _) throws(ConfigurationError) in text.lowercased() == "none" ? "" : text }),
        .listKey(
            "volumes", \.image.volumes, .fixed,
            CommandLineFlag(
                "--volume", "SOURCE:DIR", "a volume to mount in its image, such as data:/var/lib/data"),
            example: "data:/var/lib/data",
            """
            Volumes to mount in the container: `data:/var/lib/data`, a named volume of the namespace; \
            `./www:/srv/www:ro`, a host directory or file; `memory:/run:size=64m`, an in-memory directory; \
            `memory/cache:/cache`, the same, shared by the workload's `programs`; \
            `memory/docker.sock:/var/run/docker.sock`, mesh's read-only Docker API for the namespace; \
            `memory/disk.cache:/cache`, a per-instance directory on disk that survives restarts \
            (`disk-once.cache` doesn't). With `:rslave`, which is stored as `:rbind,consistent`, later host \
            mounts appear in a writable host directory.
            """,
            value: { .text($0.spelling) },
            replaces: { $0.target == $1.target },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.parseVolume(text) }),
        .listKey(
            "devices", \.image.devices, .fixed,
            CommandLineFlag(
                "--device", "DEVICE", "a host device to add, such as /dev/dri or nvidia.com/gpu=all"),
            example: "/dev/ttyUSB0:/dev/modem",
            """
            The host devices that the program needs: `/dev/dri`, `/dev/ttyUSB0:/dev/modem` (host path, then \
            container path), or CDI names such as `nvidia.com/gpu=0` or `gpu=all`. `mesh apply` chooses a \
            host that has them.
            """,
            value: { .text($0.spelling) },
            read: { (text, _) throws(ConfigurationError) in try HostDevice(parsing: text) }),
        .singleValueKey(
            "hostname", \.image.hostName, .fixed, example: "web-1",
            "The container's hostname. Defaults to the workload's name (`web`, `web-2`, …).",
            value: { .text($0.isEmpty ? "none" : $0) },
            read: { (text, _) throws(ConfigurationError) in
                text.lowercased() == "none" ? "" : try ConfigurationGrammar.parseHostName(text)
            }),
        .listKey(
            "capabilities", \.image.capabilities, .fixed, example: "NET_ADMIN",
            """
            Capabilities to add to Docker's default set (`NET_ADMIN`), or to drop (`-CHOWN`, `-ALL`). They \
            apply only within the workload's own namespaces.
            """,
            value: { .text($0) },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.parseCapability(text) }),
        .singleValueKey(
            "read-only", \.image.isReadOnly, .fixed, example: "true",
            "Whether the image's files are read-only, apart from volumes.",
            value: { .text($0 ? "true" : "false") },
            read: { (text, _) throws(ConfigurationError) in
                try ConfigurationGrammar.parseBooleanValue(text, of: "read-only")
            }),
        .singleValueKey(
            "stop-signal", \.image.stopSignal, .atNextStart, example: "SIGQUIT",
            "The signal that stops the program. Defaults to the image's stop signal, or SIGTERM.",
            value: { .text($0.isEmpty ? "none" : $0) },
            read: { (text, _) throws(ConfigurationError) in
                text.lowercased() == "none" ? "" : try ConfigurationGrammar.parseStopSignal(text)
            }),
        .optionalBooleanKey(
            "init", \.hasInit, .atNextStart,
            "Whether an image's program runs under an init that reaps orphans, instead of as [process "
                + "1](../guides/images.md#process-1)."
        ),
    ]

    static let knownNames: [ConfigurationKey] = [
        .listKey(
            "names", \.names, form: .pairs, .live, example: "database=db",
            """
            DNS aliases for workloads, addresses or external hosts: `{database: db, printer: 192.0.2.7}`. A \
            name that is listed twice, `[page=web-a, page=web-b]`, resolves to either target, preferring \
            those that respond; if each target also has a subdomain (`a.page`), it resolves to all their \
            addresses. Aliases grant no access; `calls` and `egress` do. Changing the alias of an address \
            requires a restart.
            """,
            value: { .text($0.spelling) },
            replaces: { $0.name == $1.name },
            read: { (text, names) throws(ConfigurationError) in
                try ConfigurationGrammar.parseNameAlias(text, namespace: names.namespace)
            }),
        .optionalBooleanKey(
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
                How many instances `mesh apply` runs across the domain; `each-host` runs one on every host. \
                `{min: 2, max: 10, cpu: 70%}` (also spelled `least`, `most` and `processor`) autoscales so \
                that each instance uses 70% of the CPU that it `reserves`. The target can also be `memory`, \
                and an amount instead of a percentage. `down: 5m` and `up: 1m` set how long the load must \
                last before scaling down or up.
                """,
            read: { (text, _, configuration) throws(ConfigurationError) in
                try configuration.placement.parseInstancesSetting(text)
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
                How many instances stay ready while others are updated, or moved by `mesh hosts drain`: \
                `2`, `50%`, or `{missing: 1}` for \
                all but one. Workloads with the same `group` are counted together: `{missing: 1, group: db}`.
                """,
            read: { (text, _, configuration) throws(ConfigurationError) in
                try AvailabilityBudget.parseAvailableValue(text, into: &configuration.placement.budget)
            },
            value: { $0.placement.budget?.value ?? .text("none") },
            differs: { $0.placement.budget != $1.placement.budget },
            copy: { $1.placement.budget = $0.placement.budget },
            extend: { $1.placement.budget = $0.placement.budget }),
        ConfigurationKey(
            name: "reserves", form: .pairs, change: .ofKeeping, flag: nil, example: "memory=512MiB",
            explanation: """
                The resources that each instance is expected to need, used to avoid overcommitting hosts: \
                `{memory: 512MiB, processors: 0.5}`. They aren't enforced; see `limits`.
                """,
            read: { (text, _, configuration) throws(ConfigurationError) in
                try ConfigurationGrammar.parseResourceRequest(text, into: &configuration.placement.reserve)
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
        .listKey(
            "hosts", \.placement.conditions, .ofKeeping, example: "disk=ssd",
            "The hosts on which the workload may run: host names, of which any may match; `!b` for every "
                + "host but b; or host labels (`disk=ssd`, `disk!=ssd`), of which all must match.",
            value: { .text($0.spelling) },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.parseHostConstraint(text)
            }),
        .singleValueKey(
            "exclusive", \.placement.isExclusive, .ofKeeping, example: "true",
            """
            Whether the workload must never run twice, even briefly. It then stays on one host until \
            `mesh hosts drain`. A named volume implies this.
            """,
            value: { .text($0 ? "true" : "false") },
            read: { (text, _) throws(ConfigurationError) in
                try ConfigurationGrammar.parseBooleanValue(text, of: "exclusive")
            }),
        .singleValueKey(
            "copies", \.placement.data.copies, .ofKeeping, example: "2",
            """
            The number of hosts that store the workload's data, including its own host. Copies are updated \
            every 10 s, or every minute for large volumes. The program pauses for less than a second each \
            time.
            """,
            value: { .text("\($0)") },
            read: { (text, _) throws(ConfigurationError) in try VolumeDataSettings.parseCopyCount(text) }),
        .singleValueKey(
            "pause", \.placement.data.pauseSeconds, .ofKeeping, example: "30s",
            """
            How long the program may be paused for a snapshot of its data, from 1s to 10m. Large files that keep changing need \
            more than a second. Health checks are suspended meanwhile.
            """,
            value: { .text("\($0)s") },
            read: { (text, _) throws(ConfigurationError) in try VolumeDataSettings.parsePauseSeconds(text) }),
        .singleValueKey(
            "independent", \.placement.data.isIndependent, .ofKeeping, example: "true",
            """
            Whether the workload's data has its own home host and snapshots. By default, the services of a \
            project that have `copies` or `backup` share both, so that all their data is restored to one \
            point in time.
            """,
            value: { .text($0 ? "true" : "false") },
            read: { (text, _) throws(ConfigurationError) in
                try ConfigurationGrammar.parseBooleanValue(text, of: "independent")
            }),
        .singleValueKey(
            "takeover", \.placement.data.takesOver, .ofKeeping, example: "true",
            """
            Whether another host automatically starts the workload from the newest copy when its home host \
            is lost. Requires three hosts, and implies two `copies`. The program is killed whenever its host \
            can't reach a majority for 4.5 s.
            """,
            value: { .text($0 ? "true" : "false") },
            read: { (text, _) throws(ConfigurationError) in
                try ConfigurationGrammar.parseBooleanValue(text, of: "takeover")
            }),
        .singleValueKey(
            "sync", \.placement.data.sync, .ofKeeping, example: "true",
            """
            Whether a sync of the workload's volumes, such as `fsync`, waits until the data is on another \
            host's disk. Implies two `copies`. With `true`, the workload continues alone if that host is \
            away; with `strict`, its syncs wait. Turning it on or off restarts the workload.
            """,
            value: { .text($0 == .unset ? "false" : $0.rawValue) },
            read: { (text, _) throws(ConfigurationError) in try VolumeSyncMode.parse(text) }
        ).writtenOnlyIfSet,
        ConfigurationKey(
            name: "backup", form: .pairs, change: .ofKeeping, flag: nil,
            example: "{to: /mnt/backups, keep: 14}",
            explanation: """
                Encrypted restic backups of the workload's data. `to` is a directory, `host:NAME` or a \
                repository such as `s3:…`. `at` has the format of `schedule` (default: daily). `keep` is the \
                number of backups to retain (default: 7). `before` is a shell command to run in the workload \
                first. `password` sets your own key; otherwise `mesh apply` generates and prints a key. With \
                `trial: files`, the weekly restore test doesn't start the service. Keys that start with \
                `AWS_` or `B2_` are passed to restic as environment variables.
                """,
            read: { (text, _, configuration) throws(ConfigurationError) in
                try BackupSettings.parseSetting(text, into: &configuration.placement.data.backup)
            },
            value: { $0.placement.data.backup?.value ?? .text("none") },
            differs: { $0.placement.data.backup != $1.placement.data.backup },
            copy: { $1.placement.data.backup = $0.placement.data.backup },
            extend: { $1.placement.data.backup = $0.placement.data.backup }),
        .listKey(
            "scratch", \.placement.data.exceptions.scratch, .ofKeeping, example: "[/cache]",
            "Mounts that may start empty on any host, listed by target path. They are neither copied "
                + "nor backed up.",
            value: { .text($0) },
            read: { (text, _) throws(ConfigurationError) in
                try VolumeDataSettings.NonDataMountLists.parseMountEntry(text)
            }),
        .listKey(
            "shared", \.placement.data.exceptions.shared, .ofKeeping, example: "[/media]",
            "Mounts that show the same files on every host that has them, such as a network share. They "
                + "aren't copied.",
            value: { .text($0) },
            read: { (text, _) throws(ConfigurationError) in
                try VolumeDataSettings.NonDataMountLists.parseMountEntry(text)
            }),
        .listKey(
            "local", \.placement.data.exceptions.local, .ofKeeping, example: "[/library]",
            "Mounts that never leave their host, such as a library that is too large to copy. The workload "
                + "stays on that host.",
            value: { .text($0) },
            read: { (text, _) throws(ConfigurationError) in
                try VolumeDataSettings.NonDataMountLists.parseMountEntry(text)
            }),
    ]
}
