import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

/// Keeps the certificate of a guest (a container that has joined the domain) valid by running `mesh join --file`, which does
/// nothing unless a renewal is needed. The launcher itself never reads the token.
struct GuestCertificateRenewer {
    let tokenFile: String
    private let paths: MeshPaths
    private let command: [String]
    /// When to call `renewIfDue`, in nanoseconds.
    private(set) var next: UInt64 = 0
    private var process: pid_t?
    private var failures: UInt64 = 0
    /// The earliest time at which to retry if the input files haven't changed.
    private var retryAt: UInt64 = 0
    /// The inode numbers and ctimes of the input files when `mesh join` was last started.
    private var stamps: [Int] = []

    /// How often to check the token, policy and trust bundle files for changes, in nanoseconds. The interval is short, because
    /// the removal of a manager host waits until the containers that joined the domain have noticed it.
    private static let interval: UInt64 = 1_000_000_000
    private static let retryInterval: UInt64 = 5_000_000_000

    /// Returns nil if MESH_JOIN_FILE is unset and no guest token has been saved. A guest (a container that joined without being a
    /// host) needs the token to renew its certificate.
    init?(for workload: WorkloadName, _ paths: MeshPaths, _ programs: ExecutableLocator) throws(LaunchFailure)
    {
        guard
            let file = GuestCertificateRenewer.tokenFileFromEnvironment
                ?? (MeshDirectorySetup.exists(paths.savedGuestTokenFile) ? paths.savedGuestTokenFile : nil)
        else { return nil }
        guard file.hasPrefix("/") else {
            // The error omits the variable's value, because the user may have set it to the secret token instead of a path.
            throw LaunchFailure(
                "\(MeshPaths.joinFileName) is not an absolute path",
                fix: "set it to the path of a file that contains the guest token")
        }
        tokenFile = file
        self.paths = paths
        command = [
            try programs.meshExecutablePath("mesh"), "join", "--file", file, "--workload",
            workload.description,
        ]
    }

    static var tokenFileFromEnvironment: String? {
        MeshDirectorySetup.environmentVariable(MeshPaths.joinFileName)
    }

    private var lifetime: CertificateLifetime? {
        guard
            let issuer = FileBytes.read(paths.issuerCertificateFile).flatMap({
                try? Certificate(canonical: $0)
            }), issuer.isGuest,
            MeshDirectorySetup.exists(paths.trustBundleFile)
        else { return nil }
        return CertificateLifetime(of: issuer)
    }

    /// Joins the domain, unless this container's certificate is still valid. So a container with a valid certificate can start
    /// while no manager host is reachable. Call this before the node process starts.
    mutating func joinDomainUnlessCertificateValid() throws(LaunchFailure) {
        if let lifetime, WallTime.current() < lifetime.end { return }
        guard ChildProcess.wait(for: try startJoinProcess()) == 0 else {
            throw LaunchFailure("cannot join the domain with the token in \(tokenFile)", fix: "")
        }
        next = MonotonicTime.current().nanoseconds &+ GuestCertificateRenewer.interval
    }

    mutating func renewIfDue(at now: UInt64) {
        guard now >= next else { return }
        next = now &+ GuestCertificateRenewer.interval
        let time: WallTime = .current()
        var isDue: Bool { failures > 0 || lifetime.map { time >= $0.renewalTime(at: time) } != false }
        guard process == nil, stamps != currentStamps || now >= retryAt && isDue else { return }
        process = try? startJoinProcess()
    }

    /// Handles the exit of `child`, and returns whether it was the `mesh join` process.
    mutating func handleChildExit(_ child: pid_t, status: Int32) -> Bool {
        guard child == process else { return false }
        process = nil
        failures = status == 0 ? 0 : min(failures + 1, 12)
        retryAt =
            MonotonicTime.current().nanoseconds &+ GuestCertificateRenewer.retryInterval * max(failures, 1)
        return true
    }

    func cancel() { if let process { kill(process, SIGKILL) } }

    /// The inode numbers and ctimes of the token, policy and trust bundle files. A change in these files may call for a new
    /// certificate: the token was replaced, the policy cancels the certificate, or a manager host was removed.
    private var currentStamps: [Int] {
        [tokenFile, paths.policyFile, paths.trustBundleFile].flatMap { (path: String) -> [Int] in
            var status = stat()
            _ = stat(path, &status)
            return [Int(truncatingIfNeeded: status.st_ino), status.st_ctim.tv_sec, status.st_ctim.tv_nsec]
        }
    }

    private mutating func startJoinProcess() throws(LaunchFailure) -> pid_t {
        stamps = currentStamps
        return try ProgramSpawner.fork(command[0], parentDeathSignal: SIGKILL) { [command, paths] in
            // Redirect stdin and stdout, because they belong to the workload's program.
            dup2(open("/dev/null", O_RDONLY), STDIN_FILENO)
            dup2(STDERR_FILENO, STDOUT_FILENO)
            ChildProcess.execute(
                command,
                environment: MeshProcessEnvironment.makeEnvironmentArray(
                    overrides: MeshProcessEnvironment.homeAndMeshDirectoryVariables(for: paths)))
        }
    }
}
