// Everything that a launch needs to know, gathered before anything is made.

import Glibc
import Identity
import Primitives
import Workloads

struct LaunchPlan {
    @Boxed var configuration: WorkloadConfiguration
    /// What the program gets, byte for byte; the configuration has what others are told of it.
    var command: [SystemText]
    /// The config file's real path.
    var configurationFile: String?
    var account: Account
    var paths: MeshPaths
    var identity: IdentityPlan
    var ownAddress: OwnAddress
    var masks: MaskPlan
    var instance: InstanceID
    /// What the command's first word leads to.
    var executable: ExecutableImage
    /// The program's digests. Root takes them early for another user; else they are taken while the sidecar loads.
    var digest: GrantedExecutable?
    var sidecar: String
    /// The workload's environment.
    var environment: [SystemText]
    var workingDirectory: SystemText?
    /// Where its program is one of an image.
    @Boxed var image: ImagePlan?
    /// Of several programs those with images of their own, but for the one whose image is the workload's.
    var parts: [ImagePart] = []
    /// What it gets in place of SIGTERM.
    var stopSignal = SIGTERM
    /// Descriptors of the caller's that the program keeps.
    var handed: [Int32]
    /// Listening sockets of the host, one for each line of `publish`.
    var published: [Int32] = []
    /// The program's standard output and error, where its log takes them; else none.
    var output: [Int32] = []
    /// Where its processes are limited; nil for no limits.
    var limited: LimitedGroup?
    /// As the host counts.
    let launcher = getpid()
    var joins: Bool
    var logsToStandardError: Bool
    var notify: NotifyPlan?
    /// What the command line says beside the config file.
    var flags = LaunchFlags()

    var instanceDirectory: String { paths.instanceDirectory(instance) }
    var sharedMemory: [SharedMemory] { SharedMemory.all(configuration, in: instanceDirectory) }

    /// What a sidecar is told first.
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

/// Where the service manager hears from the workload, and where the workload believes it does.
struct NotifyPlan {
    /// $NOTIFY_SOCKET as the launcher found it.
    var manager: String
    /// The launcher's own socket.
    var relay: String

    /// Where the workload finds it: at the same path, or in systemd's masked directory where that is too long for an address.
    var inside: String { UnixAddress(relay) == nil ? "/run/systemd/notify" : relay }
}
