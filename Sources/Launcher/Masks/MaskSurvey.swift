// The mask plan of this host, now.

import Glibc
import Identity
import SystemIO
import Workloads

extension MaskPlan {
    static func survey(
        _ configuration: WorkloadConfiguration, configurationFile: String?, paths: MeshPaths, account: Account
    ) throws(LaunchFailure) -> MaskPlan {
        var plan = try MaskPlan(
            candidates: candidates(
                own: [paths.runtime, paths.state, paths.config, paths.cache],
                sessionDirectory: Directories.environment("XDG_RUNTIME_DIR"), userID: account.userID,
                multiplexers: multiplexers(account)),
            configurationFile: configurationFile, sockets: configuration.sockets + systemLog(), look: look)
        // This workload serves the host's images to other hosts, and can't change them.
        if IdentityPattern.meshOwn.matches(configuration.workload),
            configuration.workload.name.hasPrefix("images-"),
            let (path, _) = look(paths.imageBlobsDirectory + "/sha256")
        {
            plan.binds.append(Bind(path, at: path, isReadOnly: true))
        }
        plan.addAgents(configuration, account: account)
        return plan
    }

    /// Where systemd's /dev/log leads. A program that logs by syslog(3) isn't told that nobody hears it.
    private static func systemLog() -> [String] {
        ["/run/systemd/journal/dev-log"].filter(Directories.exists)
    }

    /// The directories of tmux: one's own alone can be entered, but root can enter all.
    private static func multiplexers(_ account: Account) -> [String] {
        let parent = Directories.environment("TMUX_TMPDIR") ?? "/tmp"
        let names =
            account.userID == 0
            ? FileBytes.names(in: parent).filter { $0.hasPrefix("tmux-") } : ["tmux-\(account.userID)"]
        return names.map { parent + "/" + $0 }
    }

    static func look(_ path: String) -> (path: String, kind: Kind)? {
        guard let real = realpath(path, nil) else { return nil }
        defer { free(real) }
        var status = stat()
        guard stat(real, &status) == 0 else { return nil }
        return (String(cString: real), status.st_mode & S_IFMT == S_IFDIR ? .directory : .file)
    }
}
