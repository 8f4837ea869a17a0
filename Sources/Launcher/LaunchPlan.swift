// Everything that a launch needs to know, gathered before anything is made.

import Glibc
import Identity
import Primitives
import Workloads

struct LaunchPlan {
    @Boxed var configuration: WorkloadConfiguration
    /// The command that the program gets, byte for byte; the configuration has the form that is reported to others.
    var command: [SystemText]
    /// The config file's real path.
    var configurationFile: String?
    var account: Account
    var paths: MeshPaths
    var identity: IdentityPlan
    var ownAddress: OwnAddress
    @Boxed var masks: MaskPlan
    var instance: InstanceID
    /// The file that the command's first word resolves to.
    @Boxed var executable: ExecutableImage
    /// The program's digests. Root takes them early for another user; else they are taken while the sidecar loads.
    var digest: GrantedExecutable?
    var sidecar: String
    /// The workload's environment.
    var environment: [SystemText]
    var workingDirectory: SystemText?
    /// Set if the program runs in an image.
    @Boxed var image: ImagePlan?
    /// The programs with images of their own, except the one whose image is the workload's.
    var parts: [ImagePart] = []
    /// Whether each program with an image of its own is process 1 of a namespace.
    var isProcessOne = false
    /// Whether a runner starts the program again after every end.
    var isService = false
    /// Whether root's launcher has become another user, whose right to the workload's name only the running node knows.
    var isForOtherUser = false
    /// The signal that the program gets in place of SIGTERM.
    var stopSignal = SIGTERM
    /// Descriptors of the caller's that the program keeps.
    var handed: [Int32]
    /// Listening sockets of the host, one for each line of `publish`.
    var published: [Int32] = []
    /// The program's standard output and error, where its log takes them; else none.
    var output: [Int32] = []
    /// Nil for a launch that no runner manages.
    var exitNotice: ExitNoticeWriter?
    /// The control groups that limit the workload's processes; nil for no limits.
    var limited: LimitedGroup?
    /// The launcher's pid in the host's pid namespace.
    let launcher = getpid()
    var joins: Bool
    var logsToStandardError: Bool
    var notify: NotifyPlan?
    /// Set on a guest.
    @Boxed var guest: GuestRenewal?
    /// The command line's overrides of the config file.
    var flags = LaunchFlags()

    var instanceDirectory: String { paths.instanceDirectory(instance) }
    var sharedMemory: [SharedMemory] { SharedMemory.all(configuration, in: instanceDirectory) }

    /// The first message to a sidecar.
    ///
    /// - Parameters:
    ///   - current: the configuration in force, where it isn't the one of the launch any more.
    ///   - other: the id of a gateway that has started beside its predecessor.
    func sidecarStart(
        incarnation: UInt64, digest: GrantedExecutable?, current: [UInt8]? = nil, as other: InstanceID? = nil
    ) -> SidecarStart {
        SidecarStart(
            configuration: current ?? configuration.encoded(), instance: other ?? instance,
            incarnation: incarnation,
            runtimeDirectory: paths.runtime, stateDirectory: paths.state, configDirectory: paths.config,
            executableDigest: digest?.digest, interpreter: digest?.interpreter,
            configurationPath: configurationFile, joins: joins,
            logsToStandardError: logsToStandardError, executable: sidecar)
    }
}

/// The service manager's notification socket, and the relay that the workload sees in its place.
struct NotifyPlan {
    /// $NOTIFY_SOCKET as the launcher found it.
    var manager: String
    /// The launcher's own socket.
    var relay: String

    /// Where the workload finds it: at the same path, or in systemd's masked directory where that is too long for an address.
    var inside: String { UnixAddress(relay) == nil ? "/run/systemd/notify" : relay }
}
