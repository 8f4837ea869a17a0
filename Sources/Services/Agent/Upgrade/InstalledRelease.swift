// Compares this host's installed executables, and the processes that run them, with a release.

import AgentLogic
import CLinuxShims
import Glibc
import HostClient
import HostSupport
import Identity
import Inspection
import Placement
import Primitives
import SystemIO
import Workloads

struct InstalledRelease {
    let paths: MeshPaths
    let directory = ProgramSearch.ownDirectory
    /// The digests that the executables should have, on disk and in running processes.
    var wanted: [ReleaseFile: String]
    /// The release's Debian package. Nil if the release isn't packaged, or if a manager running 0.2.0 sent the release.
    private let debianPackage: DebianPackage?
    let digests = FileDigestCache()

    init(_ paths: MeshPaths, for request: UpgradeStepRequest) {
        self.paths = paths
        wanted = request.digests
        debianPackage = request.debianPackage
    }

    // MARK: Files

    var outdatedFiles: [ReleaseFile] {
        ReleaseFile.executables.filter { digests.digest($0.path(in: directory)) != wanted[$0] }
    }

    var isWritable: Bool { access(directory, W_OK) == 0 }

    /// Returns the release files that must be transferred to this host.
    func filesToTransfer() throws(CommandError) -> [ReleaseFile] {
        let outdated = outdatedFiles
        let isPackaged: Bool = DebianPackage.isOwnedByPackage(ReleaseFile.launcher.path(in: directory))
        // The package may be needed even if the executables are current, because dpkg's database may list another version or a
        // failed installation.
        let isMisrecorded: Bool =
            isPackaged && geteuid() == 0 && debianPackage != nil && DebianPackage.installed != debianPackage
        guard !outdated.isEmpty || isMisrecorded else { return [] }
        guard isWritable else {
            throw CommandError(
                "\(directory) contains another release and is not writable by this user",
                fix: "install the new release there as root, then run this command again")
        }
        guard isPackaged else { return outdated }
        guard wanted[.package] != nil else {
            throw CommandError(
                "\(directory) contains another release, installed from a package",
                fix: "specify the new package: mesh upgrade ./mesh_VERSION.deb")
        }
        return [.package]
    }

    // MARK: Processes

    /// Returns the directory of a process's executable, or nil if this user may not see it.
    static func executableDirectory(of process: pid_t) -> String? {
        ProgramSearch.targetDirectory(ofSymlink: "/proc/\(process)/exe")
    }

    func isOutdated(_ process: pid_t, _ file: ReleaseFile) -> Bool {
        if let digest = digests.digest("/proc/\(process)/exe") { return digest != wanted[file] }
        // Fall back to comparing the process's start time with the file's, because a node's executable isn't readable even by its
        // own user.
        var status = stat()
        guard stat(file.path(in: directory), &status) == 0,
            let age = InstalledRelease.ageInMilliseconds(of: process)
        else {
            return false
        }
        let now = Int(WallTime.current().milliseconds)
        return outdatedFiles.contains(file) || now - age < status.st_ctim.milliseconds
    }

    /// Returns the time since a process started, in milliseconds.
    private static func ageInMilliseconds(of process: pid_t) -> Int? {
        let status = (try? FileContent.read("/proc/\(process)/stat", atMost: 4_096)) ?? []
        let fields =
            status.split(separator: UInt8(ascii: ")")).last?.split(separator: UInt8(ascii: " ")) ?? []
        guard fields.count > 19, let ticks = Int(String(decoding: fields[19], as: UTF8.self)) else {
            return nil
        }
        let now = Int(MonotonicTime.current().nanoseconds / 1_000_000)
        return now - ticks * 1_000 / sysconf(Int32(_SC_CLK_TCK))
    }

    /// Returns the process ID of the node or the runner. Returns nil if the daemon isn't running, is known to belong to another
    /// installation, or may not be restarted by this user.
    func daemonProcessID(of file: ReleaseFile) -> pid_t? {
        guard file != .node || paths.domain == paths.state || geteuid() == 0,
            let process = InstalledRelease.listeningProcess(
                at: file == .node ? paths.topicsSocket : paths.runnerSocket)
        else { return nil }
        return InstalledRelease.executableDirectory(of: process) ?? directory == directory ? process : nil
    }

    static func listeningProcess(at socket: String) -> pid_t? {
        guard let connection = try? FrameConnection(socket, of: "daemon", frameBytesMaximum: 0) else {
            return nil
        }
        return connection.peerProcess
    }

    /// Sends SIGTERM, and waits up to 30 s. Returns false if the process doesn't exit.
    static func terminate(_ process: pid_t) -> Bool {
        let pidfd: Int32 = mesh_pidfd_open(process)
        defer { if pidfd >= 0 { close(pidfd) } }
        kill(process, SIGTERM)
        return pidfd < 0 || Poll.wait(for: .input(pidfd), milliseconds: 30_000) == .ready
    }

    /// Finds the sidecars and daemons that run a different release from the wanted one. For sidecars that won't be replaced, the
    /// report's notes give the reason.
    func findOutdatedProcesses() throws -> OutdatedProcessReport {
        var survey = OutdatedProcessReport()
        let instances = try AdminClient.$timeout.withValue(SidecarReplacer.timeout) {
            try Instance.allRunning(in: paths)
        }
        let domain = DomainHosts.connectIfRunning(paths)
        let own = ImageServerWorkload.localHostName(paths)
        let others = ((try? domain?.allHosts()) ?? []).filter { $0.isAlive && $0.hostStatus.host != own }
        let elsewhere = Set(
            others.flatMap { $0.hostStatus.assignments.filter { $0.value.standing == .ready }.keys }
                .map(\.workload.description))
        for instance in instances
        where instance.workload != HostAgentSocketProvider.caller && !instance.isDraining {
            let name = "\(instance.workload) (\(instance.label))"
            guard let process = instance.report["sidecar_pid"].integer.flatMap(pid_t.init(exactly:)),
                let home = InstalledRelease.executableDirectory(of: process)
            else {
                if case .failure = instance.status {
                    survey.notes.append("\(name) is skipped: not responding")
                }
                continue
            }
            guard isOutdated(process, .sidecar) else { continue }
            if home != directory {
                survey.notes.append(
                    "\(name) is skipped: it runs from \(home); run mesh upgrade from that installation")
            } else if HostAgentSocketProvider.isHelperWorkload(instance.workload)
                || instance.workload == WorkloadName.domainStore.description
            {
                survey.needsNewRunner = true
            } else {
                let hasOthers =
                    elsewhere.contains(instance.workload)
                    || instances.count { $0.workload == instance.workload && $0.isReady } > 1
                survey.sidecars.append(SidecarReplacer(instance, process: process, hasOthers: hasOthers))
            }
        }
        survey.sidecars.sort { ($0.replacementOrder, $0.name) < ($1.replacementOrder, $1.name) }
        survey.needsNewNode = daemonProcessID(of: .node).map { isOutdated($0, .node) } ?? false
        survey.needsNewRunner =
            daemonProcessID(of: .runner).map { survey.needsNewRunner || isOutdated($0, .runner) } ?? false
        return survey
    }

    struct OutdatedProcessReport {
        /// The outdated sidecars, in the order in which they are replaced.
        var sidecars: [SidecarReplacer] = []
        var needsNewNode = false
        /// Whether the runner must be restarted. Restarting the runner also restarts mesh's internal workloads, such as the store
        /// that the domain's hosts share.
        var needsNewRunner = false
        var notes: [String] = []

        var isCurrent: Bool { sidecars.isEmpty && !needsNewNode && !needsNewRunner }
    }

    // MARK: Upgrade plan

    func upgradePlanJSON(waitSeconds: Int) throws -> JSON {
        let files = try filesToTransfer()
        let survey = try findOutdatedProcesses()
        let isCurrent = files.isEmpty && survey.isCurrent
        var lines: [String] = isCurrent ? ["nothing to upgrade"] : []
        if files == [.package], let missing = try debianPackage?.missingDependencies(), !missing.isEmpty {
            lines.append("installs \(missing.joined(separator: ", ")), which the package needs")
        }
        if !files.isEmpty {
            let names = files == [.package] ? "the package" : files.map(\.rawValue).joined(separator: ", ")
            lines.append("installs \(names) in \(directory)")
        }
        if !isCurrent, !isWritable {
            lines.append("cannot roll back: this user cannot write to \(directory)")
        }
        if survey.needsNewNode { lines.append("mesh-node restarts") }
        lines += survey.sidecars.map { "\($0.name): \($0.expectedDisruption(waitSeconds: waitSeconds))" }
        if survey.needsNewRunner { lines.append("mesh-runner restarts") }
        return .object([
            "current": .bool(isCurrent), "files": .list(files.map { .text($0.rawValue) }),
            "lines": .list((lines + survey.notes).map(JSON.text)), "stays": .number(survey.notes.count),
        ])
    }
}

extension timespec {
    fileprivate var milliseconds: Int { tv_sec * 1_000 + tv_nsec / 1_000_000 }
}
