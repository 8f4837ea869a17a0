// All the information that a launch needs, gathered before the workload's init process and program start. The sidecar starts
// earlier, while the plan is still incomplete.

import Glibc
import Identity
import Primitives
import Workloads

struct LaunchPlan {
    @Boxed var configuration: WorkloadConfiguration
    /// The exact command that is executed. `configuration` holds the form that is reported to others, which may be shortened.
    var command: [OSString]
    /// The config file's real path.
    var configurationFile: String?
    var account: UnixAccount
    var paths: MeshPaths
    var identity: IDMappingPlan
    var ownAddress: WorkloadVirtualIPs
    @Boxed var masks: PathMaskPlan
    var instance: InstanceID
    /// The file that the command's first word resolves to.
    @Boxed var executable: PinnedExecutable
    /// The hash of the executable and, for a script, its interpreter. When root launches for another user, root computes this
    /// value early. Otherwise the value is computed while the sidecar loads.
    var digest: GrantedExecutable?
    var sidecar: String
    /// The workload's environment.
    var environment: [OSString]
    var workingDirectory: OSString?
    /// The image that the program runs in, or nil for a program on the host.
    @Boxed var image: ImageLaunchPlan?
    /// The additional programs that have their own images. Excludes the program whose image is the workload's main image.
    var parts: [ProgramImagePlan] = []
    /// Whether the program in the workload's image runs as PID 1 of its own PID namespace. With several programs, this applies to
    /// each program that has its own image.
    var isProcessOne = false
    /// Whether the runner restarts the program after every exit.
    var isService = false
    /// Whether the launcher started as root and has switched to another user. That user's permission to use the workload's name
    /// is kept only by the node (the host's certificate daemon), in memory and in the node's runtime directory.
    var isForOtherUser = false
    /// The signal that the program gets in place of SIGTERM.
    var stopSignal = SIGTERM
    /// The file descriptors that the launcher inherited and passes on to the program.
    var handed: [Int32]
    /// The listening sockets on the host for the published ports that the launcher has opened.
    var published: [Int32] = []
    /// The descriptors for the program's stdout and stderr if its output is logged; otherwise empty.
    var output: [Int32] = []
    /// Reports the program's exit to the runner. Nil if no runner passed a FIFO for that, or if the FIFO can't be opened.
    var exitNotice: ProgramExitNoticeWriter?
    /// The control groups that limit the workload's processes; nil for no limits.
    var limited: WorkloadCgroups?
    /// The launcher's pid in the host's pid namespace.
    let launcher = getpid()
    var joins: Bool
    var logsToStandardError: Bool
    var notify: SystemdNotifySocketPaths?
    /// Renews the certificate if this launch runs on a guest (a container that has joined the domain); otherwise nil.
    @Boxed var guest: GuestCertificateRenewer?
    /// The server through which the workload reaches its named volumes, or nil if they are mounted directly.
    @Boxed var volumeServer: VolumeServerConnection?
    /// The command line's overrides of the config file.
    var flags = LaunchFlags()

    var instanceDirectory: String { paths.instanceDirectory(instance) }
    var sharedMemory: [SharedMemoryDirectory] {
        SharedMemoryDirectory.sharedDirectories(of: configuration, under: instanceDirectory)
    }

    /// Returns the start message that the launcher sends to a new sidecar.
    ///
    /// - Parameters:
    ///   - current: the encoded configuration in effect, if it has changed since the launch.
    ///   - other: an instance ID to use instead of the plan's. Set for a gateway (the sidecar that opens the host's published
    ///     ports) that starts while the previous gateway still runs.
    func sidecarStartMessage(
        incarnation: UInt64, digest: GrantedExecutable?, currentConfiguration current: [UInt8]? = nil,
        instanceOverride other: InstanceID? = nil
    ) -> SidecarStartParameters {
        SidecarStartParameters(
            configuration: current ?? configuration.encoded(), instance: other ?? instance,
            incarnation: incarnation,
            runtimeDirectory: paths.runtime, stateDirectory: paths.state, configDirectory: paths.config,
            executableDigest: digest?.digest, interpreter: digest?.interpreter,
            configurationPath: configurationFile, joins: joins,
            logsToStandardError: logsToStandardError, executable: sidecar)
    }
}

/// The service manager's notification socket, and the relay that the workload sees in its place.
struct SystemdNotifySocketPaths {
    /// The value of $NOTIFY_SOCKET in the launcher's environment.
    var manager: String
    /// The path of the launcher's socket that relays notifications to the service manager.
    var relay: String

    /// The path at which the workload sees the socket `relay`. This is `relay` itself, or /run/systemd/notify if `relay` is too
    /// long for a socket address.
    var workloadPath: String { UnixAddress(relay) == nil ? "/run/systemd/notify" : relay }
}
