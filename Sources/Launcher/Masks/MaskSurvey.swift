// Builds a `PathMaskPlan` from the current state of this host's file system.

import Glibc
import Identity
import SystemIO
import Workloads

extension PathMaskPlan {
    static func forCurrentHost(
        _ configuration: WorkloadConfiguration, configurationFile: String?, paths: MeshPaths,
        account: UnixAccount
    ) throws(LaunchFailure) -> PathMaskPlan {
        let session: String? = MeshDirectorySetup.environmentVariable("XDG_RUNTIME_DIR")
        var plan = try PathMaskPlan(
            candidates: pathsToMask(
                meshDirectories: [paths.runtime, paths.state, paths.config, paths.cache] + joinTokenPaths(),
                sessionDirectory: session, tmuxDirectories: tmuxDirectories(account)),
            configurationFile: configurationFile, sockets: configuration.sockets + syslogSockets(),
            look: realPathAndKind)
        plan.runDirectories = Set(["/run", "/var/run"].compactMap { realPathAndKind($0)?.path }).sorted()
        plan.places = Set(plan.candidates.map(resolvingParentSymlinks) + plan.directories + plan.files)
            .subtracting([
                "/"
            ])
        plan.sessionDirectories = Set(
            [session, "/run/user/\(account.userID)"].compactMap { $0.flatMap(realPathAndKind)?.path }
        )
        .sorted()
        // Mesh's internal `images-*` workload sends this host's container images to other hosts, so let it read the image blobs.
        if IdentityPattern.meshOwn.matches(configuration.workload),
            configuration.workload.name.hasPrefix("images-"),
            let (path, _) = realPathAndKind(paths.imageBlobsDirectory + "/sha256")
        {
            plan.binds.append(BindMount(path, at: path, isReadOnly: true))
        }
        plan.addSSHAndGPGAgentSockets(configuration, account: account)
        return plan
    }

    /// Returns the paths to hide from the program, so that it can't read the token with which this container joined the domain.
    /// If the token is in a Kubernetes Secret, the whole volume is hidden, because Kubernetes updates it by replacing the
    /// directory behind `..data`.
    private static func joinTokenPaths() -> [String] {
        guard let file = GuestCertificateRenewer.tokenFileFromEnvironment else { return [] }
        let parent: String = Directory.parent(of: file)
        return [MeshDirectorySetup.isSymbolicLink(parent + "/..data") ? parent : file]
    }

    /// Returns a copy of this plan whose masks are recomputed from the host's current files.
    func withMasksRecomputed() -> PathMaskPlan {
        guard
            let current = try? PathMaskPlan(
                candidates: candidates, configurationFile: nil, sockets: [],
                look: PathMaskPlan.realPathAndKind)
        else { return self }
        var plan: PathMaskPlan = self
        (plan.directories, plan.files) = (current.directories, current.files)
        plan.places.formUnion(current.directories + current.files)
        return plan
    }

    /// Creates the user's tmux socket directory, as tmux would, so that it is masked from the start, instead of shortly after
    /// tmux creates it.
    static func createTmuxDirectory(_ account: UnixAccount) { mkdir(tmuxDirectories(account)[0], 0o700) }

    /// Returns the target of systemd's /dev/log, if it exists. The socket stays reachable because syslog(3) would otherwise fail
    /// silently.
    private static func syslogSockets() -> [String] {
        ["/run/systemd/journal/dev-log"].filter(MeshDirectorySetup.exists)
    }

    /// Returns the tmux socket directories that `account` can enter: its own, or every user's for root.
    private static func tmuxDirectories(_ account: UnixAccount) -> [String] {
        let parent = MeshDirectorySetup.environmentVariable("TMUX_TMPDIR") ?? "/tmp"
        let others: [String] =
            account.userID == 0
            ? FileBytes.entryNames(inDirectory: parent).filter { $0.hasPrefix("tmux-") } : []
        let names: [String] = ["tmux-\(account.userID)"] + others
        return names.map { parent + "/" + $0 }
    }

    /// Returns `path` with symlinks resolved in as much of it as exists.
    static func resolvingSymlinks(_ path: String) -> String {
        realPathAndKind(path)?.path ?? resolvingParentSymlinks(path)
    }

    /// Returns `path` with symlinks resolved in all but the last component, which may be a symlink or missing. A relative path is
    /// returned unchanged.
    static func resolvingParentSymlinks(_ path: String) -> String {
        guard path.hasPrefix("/"), let name = path.split(separator: "/").last else { return path }
        let parent: String = resolvingSymlinks(Directory.parent(of: String(path[..<name.endIndex])))
        return (parent == "/" ? "" : parent) + "/" + name
    }

    static func realPathAndKind(_ path: String) -> (path: String, kind: PathFileType)? {
        guard let real = realpath(path, nil) else { return nil }
        defer { free(real) }
        var status = stat()
        guard stat(real, &status) == 0 else { return nil }
        return (String(cString: real), status.st_mode & S_IFMT == S_IFDIR ? .directory : .file)
    }
}
