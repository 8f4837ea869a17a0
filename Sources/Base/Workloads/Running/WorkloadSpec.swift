// The spec of one workload, as `mesh apply` read it: its config, and the conditions for starting it.

import Identity
import Primitives

package struct WorkloadSpec: Hashable, Sendable {
    /// The policy for restarting the program after it exits.
    package enum RestartPolicy: String, Sendable {
        case always
        /// Restart unless the program exited with code 0, or was terminated by SIGHUP, SIGINT, SIGPIPE or SIGTERM.
        case onFailure = "on-failure"
        case never
    }

    package var workload: WorkloadName
    /// The exact contents of the config file for mesh-launch.
    package var configuration: [UInt8]
    /// The file that the spec was read from.
    package var source: String
    /// The program's initial working directory.
    package var directory: String
    /// The environment variables that the source file sets, each as `NAME=value`. mesh also stores some values of its own here,
    /// such as the images' digests.
    package var environment: [String] = []
    /// Variables inherited from the environment in which the spec was applied, such as `PATH` and the locale. Changing only these
    /// causes no restart.
    package var inheritedEnvironment: [String] = []
    package var restart = RestartPolicy.always
    /// How long the program may take to exit after it is asked to stop.
    package var stopTimeout = Limits.endingDuration
    @Boxed package var preparation = PreLaunchSetup()
    /// Whether the program's output is logged even though its config doesn't request a log.
    package var keepsLog = false
    @Boxed package var health: HealthCheck?
    /// The networks of a compose service. They aren't part of the spec's version.
    package var networks: [ComposeNetworkMembership] = []
    /// The conditions on other workloads that must hold before this one starts.
    package var needs: [StartDependency] = []
    /// The schedule on which the workload is started, if it has one.
    @Boxed package var schedule = Schedule()
    /// The condition under which callers can reach the workload.
    @Boxed package var readiness: ReadinessSource?
    /// The health and readiness checks of the programs that have their own.
    package var checks: [ProgramHealthChecks] = []
    /// The number of instances, and the hosts on which they may run.
    @Boxed package var placement = PlacementSettings()
    /// The volumes that tie the workload to the host that stores them, as `NAMESPACE/NAME`. These are the named volumes, and the
    /// volumes that store the data of other kinds of mounts.
    package var volumes: [String] = []
    /// The mounts whose `role`, such as `shared` or `scratch`, must be stored because the config doesn't imply it (see
    /// `Mount.needsExplicitRole`). Project directories and some writable host paths are listed too. Changing the list doesn't
    /// change the spec's version.
    package var mounts: [Mount] = []
    /// The host programs that the workload runs, as its config names them.
    package var programs: [String] = []
    /// The files, directories and devices that the workload's host must have, except for those that `requiresHostPath` exempts.
    /// Earlier releases mistake a CDI (Container Device Interface) name in this list for a file, and so reject the workload.
    package var paths: [String] = []
    package var hasHTTPPorts: Bool = false
    /// A path that can't exist, listed as a required path to encode `hasHTTPPorts`. Hosts of earlier releases decline the
    /// workload because they lack this path, and report the path's text as the reason.
    package static let httpPortsPath: String = "/dev/null/support for http ports (needs mesh upgrade)"
    /// Whether the config uses HTTP syntax that old builds can't read (`WorkloadConfiguration.needsExtendedHTTPSyntax`). The flag
    /// is encoded as a required path that can't exist, so that those builds decline the workload.
    package var needsWideSyntax: Bool = false
    package static let wideSyntaxPath: String =
        "/dev/null/support for balance, wildcard segments and extension methods (needs mesh upgrade)"
    /// Whether the config names a pool in `calls`, `accepts` or `names`, which earlier releases can't read. The flag is encoded
    /// in the same way.
    package var namesPools: Bool = false
    package static let poolsPath: String = "/dev/null/support for calls between pools (needs mesh upgrade)"
    /// The small files, such as secrets, that are embedded in the spec and mounted as volumes.
    package var files: [EmbeddedFile] = []
    /// The config, compiled to its canonical form, so that the workload's host needn't start a process to compile it. Empty if
    /// the host must compile the config itself.
    package var compiled: [UInt8] = []
    /// The stored value of `launchVersion`, a number that changes when the workload must restart to apply a changed spec. Nil if
    /// the number is computed from the spec instead, for example in specs of earlier releases and after an image update.
    package var statedLaunchVersion: UInt64?
    /// Whether the workload's virtual IPs come from a private address range. False, for example, if the workload was first
    /// applied by an earlier release; such a workload keeps its original range on every host, unless its config sets `addresses`.
    /// Not part of the spec's version.
    package var hasPrivateAddresses = false
    /// The ports that each host opens for the workload's clients outside the mesh. These ports are stored outside the config, and
    /// changing them doesn't change the spec's version.
    package var published: [PortPublication] = []
    /// The labels for mesh's Docker API, each as `NAME=value`; empty in projects that don't use that API. They aren't part of the
    /// spec's version.
    package var labels: [String] = []
    /// The settings in the source file that have no effect, for `mesh check`. They aren't part of the spec's version.
    package var ignoredSettings: [ConfigurationError] = []
    /// The settings for running as a job. Changing them doesn't change the spec's version; nor does changing `appliedSource`,
    /// `imageOrigins` or `hasInit`.
    package var job = JobSettings()
    /// The archive of the files that were applied; nil if no archive was made, as in specs of earlier releases.
    package var appliedSource: AppliedConfigArchiveReference?
    /// The architecture and registry details of each image, keyed by the image's full name. An image that was pulled by an
    /// earlier release has no entry.
    package var imageOrigins: [String: MultiPlatformImageInfo] = [:]
    /// The config key `init`, for programs in images. Nil for a service that an earlier release created; such a service keeps
    /// running under an init process.
    package var hasInit: Bool?
    /// Whether instances share the workload's address or have their own. Nil for a plain config, and for a service that an
    /// earlier release created, unless the config sets `instance-addresses`. Not part of the spec's version.
    package var addressing: InstanceAddressingMode?
    /// The compose project that the service belongs to; nil for other workloads, and in specs of earlier releases. Not part of
    /// the spec's version.
    @Boxed package var composeOrigin: ComposeOrigin?
    /// The user's source files for the embedded files in `files`. Not part of the spec's version.
    package var fileOrigins: [EmbeddedFileSource] = []

    package var runsAsProcessOne: Bool { hasInit == false }

    package init(workload: WorkloadName, configuration: [UInt8], source: String, directory: String) {
        self.workload = workload
        self.configuration = configuration
        self.source = source
        self.directory = directory
    }
}

extension WorkloadSpec {
    private enum Key {
        static let namespace: UInt64 = 2
        static let name: UInt64 = 3
        static let configuration: UInt64 = 4
        static let source: UInt64 = 5
        static let directory: UInt64 = 6
        static let environment: UInt64 = 7
        static let inheritedEnvironment: UInt64 = 8
        static let restart: UInt64 = 9
        static let stopTimeout: UInt64 = 10
        static let preparation: UInt64 = 11
        static let keepsLog: UInt64 = 12
        /// The keys from here on are even and at least 64, because a runner ignores such a key if it doesn't know the key.
        static let health: UInt64 = 64
        static let needs: UInt64 = 66
        static let networks: UInt64 = 238
        static let placement: UInt64 = 68
        static let volumes: UInt64 = 70
        static let programs: UInt64 = 72
        static let paths: UInt64 = 74
        static let files: UInt64 = 76
        static let schedule: UInt64 = 78
        static let readiness: UInt64 = 80
        static let compiled: UInt64 = 82
        static let hasPrivateAddresses: UInt64 = 210
        static let checks: UInt64 = 84
        static let published: UInt64 = 140
        static let labels: UInt64 = 200
        static let launchVersion: UInt64 = 86
        static let ignoredSettings: UInt64 = 88
        static let mounts: UInt64 = 90
        static let job: UInt64 = 92
        static let appliedSource: UInt64 = 94
        static let imageOrigins: UInt64 = 96
        static let hasInit: UInt64 = 98
        static let addressing: UInt64 = 100
        /// The key for the indexes of the `published` ports that have the `own-host` option. The option is stored separately, so
        /// that earlier releases can still read `published`.
        static let ownHostPorts: UInt64 = 102
        static let composeOrigin: UInt64 = 104
        static let fileOrigins: UInt64 = 106
    }

    package func encoded() -> [UInt8] {
        var fields = VersionedCBORFields()
        fields.known[Key.namespace] = .text(workload.namespace)
        fields.known[Key.name] = .text(workload.name)
        fields.known[Key.configuration] = .bytes(configuration)
        fields.known[Key.source] = .text(source)
        fields.known[Key.directory] = .text(directory)
        fields.known[Key.environment] = .texts(environment)
        fields.known[Key.inheritedEnvironment] = .texts(inheritedEnvironment)
        fields.known[Key.restart] = .text(restart.rawValue)
        fields.known[Key.stopTimeout] = .unsigned(stopTimeout.milliseconds)
        if preparation != PreLaunchSetup() { fields.known[Key.preparation] = preparation.item }
        if keepsLog { fields.known[Key.keepsLog] = .bool(true) }
        if hasPrivateAddresses { fields.known[Key.hasPrivateAddresses] = .bool(true) }
        fields.known[Key.health] = health.map(\.item)
        if !needs.isEmpty { fields.known[Key.needs] = .array(needs.map(\.item)) }
        if !networks.isEmpty { fields.known[Key.networks] = .array(networks.map(\.item)) }
        if placement != PlacementSettings() { fields.known[Key.placement] = placement.item }
        if !volumes.isEmpty { fields.known[Key.volumes] = .texts(volumes) }
        if !mounts.isEmpty { fields.known[Key.mounts] = .array(mounts.map(\.item)) }
        if job != JobSettings() { fields.known[Key.job] = job.item }
        fields.known[Key.appliedSource] = appliedSource?.item
        if !imageOrigins.isEmpty { fields.known[Key.imageOrigins] = .textKeyedMap(imageOrigins, as: \.item) }
        fields.known[Key.hasInit] = hasInit.map { .bool($0) }
        fields.known[Key.addressing] = addressing?.item
        fields.known[Key.composeOrigin] = composeOrigin?.item
        if !fileOrigins.isEmpty { fields.known[Key.fileOrigins] = .array(fileOrigins.map(\.item)) }
        if !labels.isEmpty { fields.known[Key.labels] = .texts(labels) }
        let required: [String] =
            paths + (hasHTTPPorts ? [Self.httpPortsPath] : [])
            + (needsWideSyntax ? [Self.wideSyntaxPath] : []) + (namesPools ? [Self.poolsPath] : [])
        if !required.isEmpty { fields.known[Key.paths] = .texts(required) }
        if !files.isEmpty { fields.known[Key.files] = .array(files.map(\.item)) }
        if schedule != Schedule() { fields.known[Key.schedule] = schedule.item }
        fields.known[Key.readiness] = readiness.map(\.item)
        if !checks.isEmpty { fields.known[Key.checks] = .array(checks.map(\.item)) }
        if !compiled.isEmpty { fields.known[Key.compiled] = .bytes(compiled) }
        if !programs.isEmpty { fields.known[Key.programs] = .texts(programs) }
        fields.known[Key.launchVersion] = statedLaunchVersion.map { .unsigned($0) }
        if !published.isEmpty {
            fields.known[Key.published] = .array(published.map(\.withoutOwnHostOption.item))
        }
        let ownHostPorts: [CBOR] = published.indices.filter { published[$0].isOnOwnHost }.map {
            .unsigned(UInt64($0))
        }
        if !ownHostPorts.isEmpty { fields.known[Key.ownHostPorts] = .array(ownHostPorts) }
        if !ignoredSettings.isEmpty {
            fields.known[Key.ignoredSettings] = .array(
                ignoredSettings.flatMap { [.text($0.what), .text($0.fix)] })
        }
        return fields.encoded()
    }

    package init(canonical bytes: [UInt8]) throws(VersionedCBORFields.DecodingFailure) {
        let fields = try VersionedCBORFields(
            canonical: bytes, of: "wish", keys: Key.namespace...Key.keepsLog,
            later: [
                Key.health, Key.needs, Key.placement, Key.volumes, Key.programs, Key.paths, Key.files,
                Key.schedule, Key.readiness, Key.labels, Key.hasPrivateAddresses, Key.networks,
                Key.published, Key.compiled, Key.checks, Key.launchVersion, Key.ignoredSettings, Key.mounts,
                Key.job, Key.appliedSource, Key.imageOrigins, Key.hasInit, Key.addressing, Key.ownHostPorts,
                Key.composeOrigin, Key.fileOrigins,
            ]
        ).known
        do throws(CBORError) {
            let namespace = try fields.text(Key.namespace, "namespace")
            let name = try fields.text(Key.name, "name")
            guard let workload = try? WorkloadName(namespace: namespace, name: name) else {
                throw .unexpected(field: "name")
            }
            self.init(
                workload: workload, configuration: try fields.bytes(Key.configuration, "configuration"),
                source: try fields.text(Key.source, "source"),
                directory: try fields.text(Key.directory, "folder"))
            environment = try fields.texts(Key.environment, "environment")
            inheritedEnvironment = try fields.texts(Key.inheritedEnvironment, "surroundings")
            restart = try fields.enumCase(Key.restart, "restart")
            let timeout = try fields.integer(Key.stopTimeout, "patience", as: UInt32.self)
            self.stopTimeout = .milliseconds(UInt64(timeout))
            if let item = fields[Key.preparation] { preparation = try PreLaunchSetup(item) }
            keepsLog = fields.isTrue(Key.keepsLog)
            hasPrivateAddresses = fields.isTrue(Key.hasPrivateAddresses)
            if let item = fields[Key.health] { health = try HealthCheck(item) }
            needs = try fields.optionalArray(Key.needs, "needs").map(StartDependency.init)
            networks = try fields.optionalArray(Key.networks, "networks").map(ComposeNetworkMembership.init)
            if let item = fields[Key.placement] { placement = try PlacementSettings(item) }
            if let item = fields[Key.schedule] { schedule = try Schedule(item) }
            if let item = fields[Key.readiness] { readiness = try ReadinessSource(item) }
            checks = try fields.optionalArray(Key.checks, "checks").map(ProgramHealthChecks.init)
            if fields.has(Key.volumes) { volumes = try fields.texts(Key.volumes, "volumes") }
            mounts = try fields.optionalArray(Key.mounts, "mounts").map(Mount.init)
            if let item = fields[Key.job] { job = try JobSettings(item) }
            if let item = fields[Key.appliedSource] {
                appliedSource = try AppliedConfigArchiveReference(item)
            }
            imageOrigins = fields.mapEntriesSkippingInvalid(Key.imageOrigins) {
                try? MultiPlatformImageInfo($0)
            }
            if fields.has(Key.hasInit) { hasInit = fields.isTrue(Key.hasInit) }
            if fields.has(Key.labels) { labels = try fields.texts(Key.labels, "labels") }
            if fields.has(Key.paths) { paths = try fields.texts(Key.paths, "paths") }
            hasHTTPPorts = paths.contains(Self.httpPortsPath)
            needsWideSyntax = paths.contains(Self.wideSyntaxPath)
            namesPools = paths.contains(Self.poolsPath)
            paths.removeAll { [Self.httpPortsPath, Self.wideSyntaxPath, Self.poolsPath].contains($0) }
            files = try fields.optionalArray(Key.files, "files").map(EmbeddedFile.init)
            published = try Self.decodePublishedPorts(fields)
            if let item = fields[Key.addressing] { addressing = try InstanceAddressingMode(item) }
            if let item = fields[Key.composeOrigin] { composeOrigin = try ComposeOrigin(item) }
            fileOrigins = try fields.optionalArray(Key.fileOrigins, "file origins").map(
                EmbeddedFileSource.init)
            compiled = fields[Key.compiled]?.asBytes ?? []
            if fields.has(Key.programs) { programs = try fields.texts(Key.programs, "programs") }
            statedLaunchVersion = fields[Key.launchVersion]?.asUnsigned
            if fields.has(Key.ignoredSettings) {
                let texts = try fields.texts(Key.ignoredSettings, "ignored settings")
                ignoredSettings = stride(from: 1, to: texts.count, by: 2).map {
                    ConfigurationError(texts[$0 - 1], fix: texts[$0])
                }
            }
        } catch { throw .malformed(error) }
    }

    private static func decodePublishedPorts(_ fields: CBORFields) throws(CBORError) -> [PortPublication] {
        var published: [PortPublication] = try fields.optionalArray(Key.published, "published").map(
            PortPublication.init)
        for index in try fields.optionalArray(Key.ownHostPorts, "published").compactMap(\.asUnsigned)
        where index < published.count {
            published[Int(index)].isOnOwnHost = true
        }
        return published
    }
}
