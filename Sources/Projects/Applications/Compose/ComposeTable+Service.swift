// The table of a compose service's keys, and how mesh handles each.

import Workloads

extension ComposeKey {
    package static let service: [ComposeKey] = program + files + network + life + place + rights + idle

    /// Keys for the program and its environment.
    private static let program: [ComposeKey] = [
        ComposeKey(
            "image", read: { (service, value) throws(FileLineDiagnostic) in try service.readImage(value) }),
        ComposeKey(
            "build", .asWritten, "built with `buildah`, on the first `mesh apply` and with `--build`",
            .keys(build),
            read: { (service, value) throws(FileLineDiagnostic) in try service.readBuild(value) }),
        ComposeKey(
            "pull_policy", .asWritten,
            "with `always`, the local image is used if the registry is unreachable",
            read: { (service, value) throws(FileLineDiagnostic) in try service.readPullPolicy(value) }),
        ComposeKey("pull_refresh_after", .withoutEffect(.updates)),
        ComposeKey(
            "platform", .otherwise("the image for this host's architecture is used")),
        ComposeKey(
            "command", read: { (service, value) throws(FileLineDiagnostic) in try service.readCommand(value) }
        ),
        ComposeKey(
            "entrypoint",
            read: { (service, value) throws(FileLineDiagnostic) in try service.readEntrypoint(value) }),
        ComposeKey(
            "environment",
            read: { (service, value) throws(FileLineDiagnostic) in try service.readEnvironment(value) }),
        ComposeKey(
            "env_file", .asWritten, "",
            .keys([ComposeKey("path"), ComposeKey("format"), ComposeKey("required")]),
            read: { (service, value) throws(FileLineDiagnostic) in try service.readEnvFiles(value) }),
        ComposeKey(
            "working_dir",
            read: { (service, value) throws(FileLineDiagnostic) in try service.readWorkingDirectory(value) }),
        ComposeKey(
            "user", read: { (service, value) throws(FileLineDiagnostic) in try service.readUser(value) }),
        ComposeKey(
            "hostname",
            read: { (service, value) throws(FileLineDiagnostic) in try service.readHostName(value) }),
        ComposeKey("domainname", .withoutEffect(.networks)),
        ComposeKey("extends", .asWritten, "", .keys([ComposeKey("service"), ComposeKey("file")])),
        ComposeKey("profiles", .asWritten, "`--profile NAME`, or `COMPOSE_PROFILES`"),
        ComposeKey(
            "init", .asWritten, "without it the program is [process 1](../guides/images.md#process-1)",
            read: { (service, value) throws(FileLineDiagnostic) in try service.readInit(value) }),
        ComposeKey(
            "x-mesh", .asWritten,
            "keys of [a workload's own file](config.md), which override the values derived from the other keys",
            read: { (service, value) throws(FileLineDiagnostic) in try service.readMeshExtension(value) }),
        ComposeKey(
            "provider",
            .refused("provider services aren't supported", fix: "start it manually, and pass its address")
        ),
        ComposeKey(
            "models",
            .refused(
                "mesh doesn't run language models", fix: "add a service that does, and pass its address")),
        ComposeKey(
            "credential_spec", .refused("this key is only for Windows", fix: "remove it")),
    ]

    private static let build: [ComposeKey] =
        [
            "context", "dockerfile", "dockerfile_inline", "args", "target", "labels", "no_cache", "pull",
            "network", "ssh", "secrets", "additional_contexts", "extra_hosts",
            "shm_size", "ulimits", "tags",
        ].map { ComposeKey($0) } + [
            ComposeKey("cache_from", ownCache), ComposeKey("cache_to", ownCache),
            ComposeKey("no_cache_filter", ownCache),
            ComposeKey("platforms", .otherwise("the image is built for this host's architecture")),
            ComposeKey("provenance", .withoutEffect(.notes)), ComposeKey("sbom", .withoutEffect(.notes)),
            ComposeKey("isolation", .withoutEffect(.kernel)),
            ComposeKey("privileged", noPrivileges), ComposeKey("entitlements", noPrivileges),
        ]

    private static let ownCache = Handling.otherwise("ignored: the build uses buildah's cache on this host")

    static let noPrivileges = Handling.refused(
        "privileged mode isn't supported", fix: "remove it, and list the required capabilities in cap_add")

    private static let mount = [ComposeKey("source"), ComposeKey("target")]

    /// Keys for the service's files.
    private static let files: [ComposeKey] = [
        ComposeKey(
            "volumes", .asWritten, "a missing host directory is created, but a missing file isn't",
            .keys(
                mount + [
                    ComposeKey("type", .asWritten, "`volume`, `bind` and `tmpfs`"), ComposeKey("read_only"),
                    ComposeKey("consistency", .withoutEffect(.mounts)),
                    ComposeKey(
                        "bind", .asWritten, "",
                        .keys([
                            ComposeKey("create_host_path"),
                            ComposeKey(
                                "propagation", .asWritten,
                                "with `rslave`, later host mounts appear in a writable bind mount; none "
                                    + "propagate back to the host"
                            ),
                            ComposeKey("recursive", .withoutEffect(.mounts)),
                            ComposeKey("selinux", .withoutEffect(.mounts)),
                        ])),
                    ComposeKey(
                        "volume", .asWritten, "",
                        .keys([
                            ComposeKey("labels", .withoutEffect(.notes)),
                            ComposeKey("nocopy", .withoutEffect(.mounts)),
                            ComposeKey(
                                "subpath",
                                .refused(
                                    "only a whole volume can be mounted",
                                    fix: "use a separate volume for that directory")),
                        ])),
                    ComposeKey(
                        "tmpfs", .asWritten, "",
                        .keys([ComposeKey("size"), ComposeKey("mode", .withoutEffect(.mounts))])),
                    ComposeKey(
                        "image",
                        .refused(
                            "image mounts aren't supported",
                            fix: "copy what you need into a volume")),
                ]), read: { (service, value) throws(FileLineDiagnostic) in try service.readVolumes(value) }),
        ComposeKey(
            "volumes_from", .asWritten,
            "includes anonymous volumes, and those that the other service's image declares",
            read: { (service, value) throws(FileLineDiagnostic) in try service.readVolumesFrom(value) }),
        ComposeKey(
            "tmpfs", read: { (service, value) throws(FileLineDiagnostic) in try service.readTmpfs(value) }),
        ComposeKey(
            "shm_size",
            read: { (service, value) throws(FileLineDiagnostic) in try service.readSharedMemorySize(value) }
        ),
        ComposeKey(
            "read_only",
            read: { (service, value) throws(FileLineDiagnostic) in try service.readReadOnly(value) }),
        ComposeKey(
            "secrets", .asWritten, "read-only files",
            .keys(granted),
            read: { (service, value) throws(FileLineDiagnostic) in try service.readSecrets(value) }),
        ComposeKey(
            "configs", .asWritten, "like `secrets`; changing a secret or config restarts the service",
            .keys(granted),
            read: { (service, value) throws(FileLineDiagnostic) in try service.readConfigs(value) }),
        ComposeKey("storage_opt", .withoutEffect(.limits)),
    ]

    private static let granted = mount + ["uid", "gid", "mode"].map { ComposeKey($0) }

    /// Keys for the service's networking.
    private static let network: [ComposeKey] = [
        ComposeKey(
            "ports", .asWritten, "if the host port is omitted, a free port is chosen and then stays the same",
            .keys([
                ComposeKey("target"), ComposeKey("published"), ComposeKey("host_ip"), ComposeKey("protocol"),
                ComposeKey("name", .withoutEffect(.notes)),
                ComposeKey(
                    "mode", .asWritten, "with `host`, each instance is reachable only on its own host"
                ),
                ComposeKey("app_protocol", .withoutEffect(.notes)),
            ]), read: { (service, value) throws(FileLineDiagnostic) in try service.readPorts(value) }),
        ComposeKey("expose", .asWritten, "services on the same network can reach all of each other's ports"),
        ComposeKey(
            "networks", .asWritten, "",
            .named(
                [ComposeKey("aliases")]
                    + [
                        "interface_name", "ipv4_address", "ipv6_address", "link_local_ips", "mac_address",
                        "driver_opts",
                        "priority", "gw_priority",
                    ].map { ComposeKey($0, .withoutEffect(.networks)) })),
        ComposeKey(
            "network_mode", .asWritten,
            "`bridge`, `none`, and [`service:NAME`](../guides/compose.md#shared-networks), or `container:NAME` within the project",
            read: { (service, value) throws(FileLineDiagnostic) in try service.readNetworkMode(value) }),
        ComposeKey(
            "links", read: { (service, value) throws(FileLineDiagnostic) in try service.readLinks(value) }),
        ComposeKey(
            "external_links",
            .refused(
                "services of other projects aren't on this project's networks",
                fix: "give both services a network with external: true")),
        ComposeKey("container_name", .asWritten, "an additional DNS name for the service"),
        ComposeKey(
            "extra_hosts",
            read: { (service, value) throws(FileLineDiagnostic) in try service.readExtraHosts(value) }),
        ComposeKey("dns", .withoutEffect(.networks)), ComposeKey("dns_opt", .withoutEffect(.networks)),
        ComposeKey("dns_search", .withoutEffect(.networks)),
        ComposeKey("mac_address", .withoutEffect(.networks)),
    ]

    /// Keys for the service's lifecycle and health.
    private static let life: [ComposeKey] = [
        ComposeKey(
            "depends_on", .asWritten, "also after a reboot",
            .named([
                ComposeKey("condition"), ComposeKey("required"),
                ComposeKey("restart", .withoutEffect(.updates)),
            ]), read: { (service, value) throws(FileLineDiagnostic) in try service.readDependsOn(value) }),
        ComposeKey(
            "healthcheck", .asWritten, "an unhealthy service is shown by `mesh ps`, and keeps running",
            .keys(
                [
                    "test", "interval", "timeout", "retries", "start_period", "start_interval", "disable",
                ].map { ComposeKey($0) }),
            read: { (service, value) throws(FileLineDiagnostic) in try service.readHealthCheck(value) }),
        ComposeKey(
            "restart", .asWritten, "",
            read: { (service, value) throws(FileLineDiagnostic) in try service.readRestart(value) }),
        ComposeKey(
            "stop_signal",
            read: { (service, value) throws(FileLineDiagnostic) in try service.readStopSignal(value) }),
        ComposeKey(
            "stop_grace_period",
            read: { (service, value) throws(FileLineDiagnostic) in try service.readStopGracePeriod(value) }),
        ComposeKey(
            "logging", .asWritten, "`mesh logs` shows a service's output",
            .keys([ComposeKey("driver"), ComposeKey("options")]),
            read: { (service, value) throws(FileLineDiagnostic) in try service.readLogging(value) }),
        ComposeKey(
            "pre_start", .asWritten,
            "each step is a workload, `web-pre-start-1`, with the service's volumes, variables and "
                + "networks. It runs on "
                + "each `mesh apply`, and a new volume is initialized from the first step's image",
            .keys(
                ["command", "image", "user", "working_dir", "environment", "privileged"].map {
                    ComposeKey($0)
                } + [
                    ComposeKey("per_replica", .otherwise("a step runs once for all instances"))
                ])),
        ComposeKey("post_start", hooks), ComposeKey("pre_stop", hooks),
    ]

    private static let hooks = Handling.refused(
        "lifecycle hooks aren't supported",
        fix: "move the hook into the command, or into a separate service with depends_on")

    /// Keys for the instance count and placement.
    private static let place: [ComposeKey] = [
        ComposeKey(
            "scale",
            read: { (service, value) throws(FileLineDiagnostic) in try service.readReplicaCount(value) }),
        ComposeKey(
            "deploy", .asWritten, "", .keys(deploy),
            read: { (service, value) throws(FileLineDiagnostic) in try service.readDeploy(value) }),
        ComposeKey(
            "mem_reservation", .asWritten, "counted when a host is chosen",
            read: { (service, value) throws(FileLineDiagnostic) in try service.readReservedMemory(value) }),
    ]

    private static let deploy: [ComposeKey] = [
        ComposeKey("mode", .asWritten, "`replicated` and `global`"),
        ComposeKey(
            "replicas", .asWritten,
            "the service name resolves to one load-balanced address, and `tasks.NAME` lists the instances"),
        ComposeKey("labels", .withoutEffect(.notes)),
        ComposeKey("endpoint_mode", .asWritten, "with `dnsrr` the service's name lists its instances"),
        ComposeKey(
            "update_config",
            .otherwise(
                "instances are updated one at a time; a single instance stops after its replacement is "
                    + "ready, unless `order` is "
                    + "`stop-first`")),
        ComposeKey("rollback_config", .withoutEffect(.updates)),
        ComposeKey(
            "restart_policy", .asWritten, "",
            .keys([
                ComposeKey("condition"), ComposeKey("delay", .withoutEffect(.pauses)),
                ComposeKey("max_attempts", .withoutEffect(.pauses)),
                ComposeKey("window", .withoutEffect(.pauses)),
            ])),
        ComposeKey(
            "placement", .asWritten, "",
            .keys([
                ComposeKey("constraints", .asWritten, "`node.hostname` and `node.labels.NAME`"),
                ComposeKey("preferences", .withoutEffect(.spreading)),
                ComposeKey("max_replicas_per_node", .withoutEffect(.spreading)),
            ])),
        ComposeKey(
            "resources", .asWritten, "",
            .keys([
                ComposeKey(
                    "limits", .asWritten, "",
                    .keys([ComposeKey("cpus"), ComposeKey("memory"), ComposeKey("pids")])),
                ComposeKey(
                    "reservations", .asWritten, "counted when a host is chosen",
                    .keys([
                        ComposeKey("cpus"), ComposeKey("memory"), ComposeKey("generic_resources", noDevices),
                        ComposeKey("devices", .asWritten, "as `gpus`", .keys(deviceRequest)),
                    ])),
            ])),
    ]

    static let noDevices = Handling.refused(
        "a container gets only the host devices that are listed by path or CDI name",
        fix: "list them as devices: [/dev/dri], or remove this key")

    private static let deviceRequest = ["driver", "count", "device_ids", "capabilities", "options"].map {
        ComposeKey($0)
    }

    /// Keys for the service's privileges, resource limits, devices and input.
    private static let rights: [ComposeKey] = [
        ComposeKey(
            "mem_limit", .asWritten, "a program that exceeds it is killed, and `mesh ps` reports it",
            read: { (service, value) throws(FileLineDiagnostic) in
                try service.readResourceLimit(value, named: "memory")
            }),
        ComposeKey(
            "cpus",
            read: { (service, value) throws(FileLineDiagnostic) in
                try service.readResourceLimit(value, named: "processors")
            }),
        ComposeKey(
            "pids_limit",
            read: { (service, value) throws(FileLineDiagnostic) in
                try service.readResourceLimit(value, named: "processes")
            }),
        ComposeKey(
            "cap_add", .asWritten, "applies only within the service's own namespaces",
            read: { (service, value) throws(FileLineDiagnostic) in
                try service.configuration.readLinuxCapabilities(value, areDropped: false)
            }
        ),
        ComposeKey(
            "cap_drop",
            read: { (service, value) throws(FileLineDiagnostic) in
                try service.configuration.readLinuxCapabilities(value, areDropped: true)
            }),
        ComposeKey(
            "ulimits", .asWritten, "", .named([ComposeKey("soft"), ComposeKey("hard")]),
            read: { (service, value) throws(FileLineDiagnostic) in try service.readUlimits(value) }),
        ComposeKey(
            "privileged", .asWritten, "`false` alone",
            read: { (service, value) throws(FileLineDiagnostic) in
                try service.addFindingIfTrue(value, ComposeKey.noPrivileges)
            }),
        ComposeKey(
            "devices", .asWritten, "host paths, with your user's permissions, or CDI names",
            .keys(mount + [ComposeKey("permissions")]),
            read: { (service, value) throws(FileLineDiagnostic) in try service.readDevices(value) }),
        ComposeKey("device_cgroup_rules", noDevices),
        ComposeKey(
            "gpus", .asWritten,
            "uses the host's CDI files; `count: 2` selects the first two GPUs, which other "
                + "services may also use",
            .keys(deviceRequest),
            read: { (service, value) throws(FileLineDiagnostic) in try service.readDeviceRequests(value) }),
        ComposeKey(
            "runtime", .asWritten, "`runc`, or `nvidia` for the GPUs of the host's CDI file",
            read: { (service, value) throws(FileLineDiagnostic) in try service.readRuntime(value) }),
        ComposeKey(
            "use_api_socket", .asWritten, "[mesh's Docker API](docker-api.md) at `/var/run/docker.sock`",
            read: { (service, value) throws(FileLineDiagnostic) in try service.readAPISocket(value) }),
        ComposeKey(
            "pid", .asWritten, "a service sees only its own processes",
            read: { (service, value) throws(FileLineDiagnostic) in
                try service.rejectSharedNamespace(value, "processes")
            }),
        ComposeKey(
            "ipc", .asWritten, "`private` and `shareable`",
            read: { (service, value) throws(FileLineDiagnostic) in
                try service.rejectSharedNamespace(value, "shared memory")
            }),
        ComposeKey(
            "uts", .asWritten, "",
            read: { (service, value) throws(FileLineDiagnostic) in
                try service.rejectSharedNamespace(value, "hostname")
            }),
        ComposeKey(
            "stdin_open", .asWritten, "the program's input stays open, and nothing writes to it",
            read: { (service, value) throws(FileLineDiagnostic) in
                if try value.requireBoolean("stdin_open") { service.workload.openInput = .pipe }
            }),
        ComposeKey(
            "tty", .asWritten, "the program's input is a terminal; its output still goes to the log",
            read: { (service, value) throws(FileLineDiagnostic) in
                if try value.requireBoolean("tty") { service.workload.openInput = .terminal }
            }),
        ComposeKey("group_add", .otherwise("the program has the groups that its image gives its user")),
    ]

    /// Keys that generally have no effect in mesh.
    private static let idle: [ComposeKey] =
        [
            ComposeKey(
                "labels", .withoutEffect(.notes),
                "shown by the Docker API; `mesh plan` explains Traefik labels",
                read: { (service, value) throws(FileLineDiagnostic) in try service.readLabels(value) }),
            ComposeKey("annotations", .withoutEffect(.notes)),
            ComposeKey("label_file", .withoutEffect(.notes)),
            ComposeKey("develop", .withoutEffect(.development)),
            ComposeKey("attach", .withoutEffect(.terminals)),
        ]
        + [
            "blkio_config", "cpu_count", "cpu_percent", "cpu_shares", "cpu_quota", "cpu_period",
            "cpu_rt_period",
            "cpu_rt_runtime", "cpuset", "mem_swappiness", "memswap_limit", "oom_kill_disable",
            "oom_score_adj",
        ].map { ComposeKey($0, .withoutEffect(.limits)) }
        + [
            "cgroup", "cgroup_parent", "isolation", "security_opt", "sysctls", "userns_mode",
        ].map { ComposeKey($0, .withoutEffect(.kernel)) }
}
