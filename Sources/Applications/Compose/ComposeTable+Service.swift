// The keys of a service.

extension ComposeKey {
    package static let service: [ComposeKey] = program + files + network + life + place + rights + idle

    /// Keys for the program and its environment.
    private static let program: [ComposeKey] = [
        ComposeKey("image", read: { (service, value) throws(FileNote) in try service.readImage(value) }),
        ComposeKey(
            "build", .asWritten, "by `buildah`, at the first `mesh apply` and with `--build`", .keys(build),
            read: { (service, value) throws(FileNote) in try service.readBuild(value) }),
        ComposeKey(
            "pull_policy", .asWritten,
            "with `always`, the image that is here runs while its registry is away",
            read: { (service, value) throws(FileNote) in try service.readPullPolicy(value) }),
        ComposeKey("pull_refresh_after", .withoutEffect(.updates)),
        ComposeKey(
            "platform", .otherwise("the image is the one for this host's processor")),
        ComposeKey("command", read: { (service, value) throws(FileNote) in try service.readCommand(value) }),
        ComposeKey(
            "entrypoint", read: { (service, value) throws(FileNote) in try service.readEntrypoint(value) }),
        ComposeKey(
            "environment",
            read: { (service, value) throws(FileNote) in try service.readEnvironment(value) }),
        ComposeKey(
            "env_file", .asWritten, "",
            .keys([ComposeKey("path"), ComposeKey("format"), ComposeKey("required")]),
            read: { (service, value) throws(FileNote) in try service.readVariablesFiles(value) }),
        ComposeKey(
            "working_dir", read: { (service, value) throws(FileNote) in try service.readDirectory(value) }),
        ComposeKey("user", read: { (service, value) throws(FileNote) in try service.readUser(value) }),
        ComposeKey(
            "hostname", read: { (service, value) throws(FileNote) in try service.readHostName(value) }),
        ComposeKey("domainname", .withoutEffect(.networks)),
        ComposeKey("extends", .asWritten, "", .keys([ComposeKey("service"), ComposeKey("file")])),
        ComposeKey("profiles", .asWritten, "`--profile NAME`, or `COMPOSE_PROFILES`"),
        ComposeKey(
            "init", .asWritten, "without it the program is [process 1](../guides/images.md#process-1)",
            read: { (service, value) throws(FileNote) in try service.readInit(value) }),
        ComposeKey(
            "x-mesh", .asWritten,
            "keys of [a workload's own file](config.md), which override the values derived from the other keys",
            read: { (service, value) throws(FileNote) in try service.readOwn(value) }),
        ComposeKey(
            "provider", .refused("nothing but programs is run", fix: "start it by hand, and name its address")
        ),
        ComposeKey(
            "models",
            .refused(
                "nothing here runs language models", fix: "add a service that does, and give its address")),
        ComposeKey(
            "credential_spec", .refused("that is for Windows", fix: "take it out")),
    ]

    private static let build: [ComposeKey] =
        [
            "context", "dockerfile", "dockerfile_inline", "args", "target", "labels", "no_cache", "pull",
            "network", "ssh", "secrets", "additional_contexts", "extra_hosts",
            "shm_size", "ulimits", "tags",
        ].map { ComposeKey($0) } + [
            ComposeKey("cache_from", ownCache), ComposeKey("cache_to", ownCache),
            ComposeKey("no_cache_filter", ownCache),
            ComposeKey("platforms", .otherwise("the image is built for this host's processor")),
            ComposeKey("provenance", .withoutEffect(.notes)), ComposeKey("sbom", .withoutEffect(.notes)),
            ComposeKey("isolation", .withoutEffect(.kernel)),
            ComposeKey("privileged", noPrivileges), ComposeKey("entitlements", noPrivileges),
        ]

    private static let ownCache = Fate.otherwise("left out: the build uses buildah's cache on this host")

    static let noPrivileges = Fate.refused(
        "no program gets the host's own rights", fix: "take it out, and name what it needs by cap_add")

    private static let mount = [ComposeKey("source"), ComposeKey("target")]

    /// Keys for the service's files.
    private static let files: [ComposeKey] = [
        ComposeKey(
            "volumes", .asWritten, "a directory of the host's that is missing is made, but no file",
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
                                "`rslave` shows later mounts in a writable bind; none go back to the host"),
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
                                    "a volume is mounted whole",
                                    fix: "give that directory a volume of its own")),
                        ])),
                    ComposeKey(
                        "tmpfs", .asWritten, "",
                        .keys([ComposeKey("size"), ComposeKey("mode", .withoutEffect(.mounts))])),
                    ComposeKey(
                        "image",
                        .refused(
                            "an image can't be mounted in another one",
                            fix: "copy what you need into a volume")),
                ]), read: { (service, value) throws(FileNote) in try service.readVolumes(value) }),
        ComposeKey(
            "volumes_from", .asWritten,
            "also volumes without a name, and those that the other's image declares",
            read: { (service, value) throws(FileNote) in try service.readVolumesFrom(value) }),
        ComposeKey(
            "tmpfs", read: { (service, value) throws(FileNote) in try service.readMemoryDirectories(value) }),
        ComposeKey(
            "shm_size", read: { (service, value) throws(FileNote) in try service.readSharedMemory(value) }),
        ComposeKey(
            "read_only", read: { (service, value) throws(FileNote) in try service.readReadOnly(value) }),
        ComposeKey(
            "secrets", .asWritten, "files that are only read",
            .keys(granted), read: { (service, value) throws(FileNote) in try service.readSecrets(value) }),
        ComposeKey(
            "configs", .asWritten, "as `secrets`; a changed one of either restarts the service",
            .keys(granted),
            read: { (service, value) throws(FileNote) in try service.readConfigs(value) }),
        ComposeKey("storage_opt", .withoutEffect(.limits)),
    ]

    private static let granted = mount + ["uid", "gid", "mode"].map { ComposeKey($0) }

    /// Keys for the service's networking.
    private static let network: [ComposeKey] = [
        ComposeKey(
            "ports", .asWritten, "a host's port that is left out is a free one, which stays the same",
            .keys([
                ComposeKey("target"), ComposeKey("published"), ComposeKey("host_ip"), ComposeKey("protocol"),
                ComposeKey("name", .withoutEffect(.notes)),
                ComposeKey(
                    "mode", .asWritten, "with `host`, each of several instances answers at its own host alone"
                ),
                ComposeKey("app_protocol", .withoutEffect(.notes)),
            ]), read: { (service, value) throws(FileNote) in try service.readPorts(value) }),
        ComposeKey("expose", .asWritten, "services of one network reach all ports of each other"),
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
            read: { (service, value) throws(FileNote) in try service.readNetworkMode(value) }),
        ComposeKey("links", read: { (service, value) throws(FileNote) in try service.readLinks(value) }),
        ComposeKey(
            "external_links",
            .refused(
                "other projects' services aren't in this one's networks",
                fix: "give both services a network with external: true")),
        ComposeKey("container_name", .asWritten, "a further name by which others call it"),
        ComposeKey(
            "extra_hosts", read: { (service, value) throws(FileNote) in try service.readExtraHosts(value) }),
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
            ]), read: { (service, value) throws(FileNote) in try service.readNeeds(value) }),
        ComposeKey(
            "healthcheck", .asWritten, "an unhealthy service is shown by `mesh ps`, and goes on",
            .keys(
                [
                    "test", "interval", "timeout", "retries", "start_period", "start_interval", "disable",
                ].map { ComposeKey($0) }),
            read: { (service, value) throws(FileNote) in try service.readHealth(value) }),
        ComposeKey(
            "restart", .asWritten, "",
            read: { (service, value) throws(FileNote) in try service.readRestart(value) }),
        ComposeKey(
            "stop_signal", read: { (service, value) throws(FileNote) in try service.readStopSignal(value) }),
        ComposeKey(
            "stop_grace_period",
            read: { (service, value) throws(FileNote) in try service.readTimeout(value) }),
        ComposeKey(
            "logging", .asWritten, "`mesh logs` has a service's output",
            .keys([ComposeKey("driver"), ComposeKey("options")]),
            read: { (service, value) throws(FileNote) in try service.readLogging(value) }),
        ComposeKey(
            "pre_start", .asWritten,
            "each step is a workload, `web-pre-start-1`, with the service's volumes, variables and networks. It runs at "
                + "each `mesh apply`, and a new volume begins as the first step's image has it",
            .keys(
                ["command", "image", "user", "working_dir", "environment", "privileged"].map {
                    ComposeKey($0)
                } + [
                    ComposeKey("per_replica", .otherwise("a step runs once for all instances"))
                ])),
        ComposeKey("post_start", hooks), ComposeKey("pre_stop", hooks),
    ]

    private static let hooks = Fate.refused(
        "nothing is run beside a service's program",
        fix: "put it into the command, or into a service of its own with depends_on")

    /// Keys for the instance count and placement.
    private static let place: [ComposeKey] = [
        ComposeKey("scale", read: { (service, value) throws(FileNote) in try service.readCount(value) }),
        ComposeKey(
            "deploy", .asWritten, "", .keys(deploy),
            read: { (service, value) throws(FileNote) in try service.readDeploy(value) }),
        ComposeKey(
            "mem_reservation", .asWritten, "counted when a host is chosen",
            read: { (service, value) throws(FileNote) in try service.readReservedMemory(value) }),
    ]

    private static let deploy: [ComposeKey] = [
        ComposeKey("mode", .asWritten, "`replicated` and `global`"),
        ComposeKey(
            "replicas", .asWritten,
            "the service's name is one address that balances, and `tasks.NAME` lists the instances"),
        ComposeKey("labels", .withoutEffect(.notes)),
        ComposeKey("endpoint_mode", .asWritten, "with `dnsrr` the service's name lists its instances"),
        ComposeKey(
            "update_config",
            .otherwise(
                "instances change one after the other; of one that changes alone the next is ready first, unless `order` is "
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

    static let noDevices = Fate.refused(
        "a program of an image gets those devices of its host alone that are named by their paths or by CDI",
        fix: "name them by devices: [/dev/dri], or take this out")

    private static let deviceRequest = ["driver", "count", "device_ids", "capabilities", "options"].map {
        ComposeKey($0)
    }

    /// Keys for the service's privileges.
    private static let rights: [ComposeKey] = [
        ComposeKey(
            "mem_limit", .asWritten, "a program that exceeds it is killed, and `mesh ps` says so",
            read: { (service, value) throws(FileNote) in try service.readLimit(value, of: "memory") }),
        ComposeKey(
            "cpus",
            read: { (service, value) throws(FileNote) in try service.readLimit(value, of: "processors") }),
        ComposeKey(
            "pids_limit",
            read: { (service, value) throws(FileNote) in try service.readLimit(value, of: "processes") }),
        ComposeKey(
            "cap_add", .asWritten, "in the service's own namespaces alone",
            read: { (service, value) throws(FileNote) in
                try service.configuration.readCapabilities(value, isTaken: false)
            }
        ),
        ComposeKey(
            "cap_drop",
            read: { (service, value) throws(FileNote) in
                try service.configuration.readCapabilities(value, isTaken: true)
            }),
        ComposeKey(
            "ulimits", .asWritten, "", .named([ComposeKey("soft"), ComposeKey("hard")]),
            read: { (service, value) throws(FileNote) in try service.readLimits(value) }),
        ComposeKey(
            "privileged", .asWritten, "`false` alone",
            read: { (service, value) throws(FileNote) in
                try service.refuseTrue(value, ComposeKey.noPrivileges)
            }),
        ComposeKey(
            "devices", .asWritten, "paths of the host's, with the rights that you have there, or CDI names",
            .keys(mount + [ComposeKey("permissions")]),
            read: { (service, value) throws(FileNote) in try service.readDevices(value) }),
        ComposeKey("device_cgroup_rules", noDevices),
        ComposeKey(
            "gpus", .asWritten,
            "by the host's CDI files; `count: 2` is its first two, which others may have as well",
            .keys(deviceRequest),
            read: { (service, value) throws(FileNote) in try service.readDeviceRequests(value) }),
        ComposeKey(
            "runtime", .asWritten, "`runc`, or `nvidia` for the GPUs of the host's CDI file",
            read: { (service, value) throws(FileNote) in try service.readRuntime(value) }),
        ComposeKey(
            "use_api_socket", .asWritten, "[mesh's Docker API](docker-api.md) at `/var/run/docker.sock`",
            read: { (service, value) throws(FileNote) in try service.readAPISocket(value) }),
        ComposeKey(
            "pid", .asWritten, "a service sees its own processes alone",
            read: { (service, value) throws(FileNote) in try service.readSharing(value, "processes") }),
        ComposeKey(
            "ipc", .asWritten, "`private` and `shareable`",
            read: { (service, value) throws(FileNote) in try service.readSharing(value, "shared memory") }),
        ComposeKey(
            "uts", .asWritten, "",
            read: { (service, value) throws(FileNote) in try service.readSharing(value, "name") }),
        ComposeKey("group_add", .otherwise("the program has the groups that its image gives its user")),
    ]

    /// Keys that have no effect in mesh.
    private static let idle: [ComposeKey] =
        [
            ComposeKey(
                "labels", .withoutEffect(.notes),
                "the Docker API shows them; those of Traefik are explained by `mesh plan`",
                read: { (service, value) throws(FileNote) in try service.readLabels(value) }),
            ComposeKey("annotations", .withoutEffect(.notes)),
            ComposeKey("label_file", .withoutEffect(.notes)),
            ComposeKey("develop", .withoutEffect(.development)),
        ]
        + ["attach", "stdin_open", "tty"].map { ComposeKey($0, .withoutEffect(.terminals)) }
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
