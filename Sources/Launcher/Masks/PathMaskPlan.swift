// Describes the masks of a workload: the host paths that it must not see.
//
// Each masked path would let the workload bypass its sidecar or reach keys: the sockets of mesh itself, the session and system
// buses, name services, container engines and terminal multiplexers. The workload sees an empty directory in place of a masked
// directory, and /dev/null in place of a masked socket.

import SystemIO

package struct PathMaskPlan: Equatable, Sendable {
    /// A host path that is bind-mounted into the workload's file system.
    package struct BindMount: Equatable, Sendable {
        package var source: String
        package var target: String
        package var isReadOnly: Bool

        package init(_ source: String, at target: String, isReadOnly: Bool) {
            self.source = source
            self.target = target
            self.isReadOnly = isReadOnly
        }
    }

    package enum PathFileType: Equatable, Sendable { case directory, file }

    /// The real paths of the masked directories. None is nested in another.
    package var directories: [String]
    package var files: [String]
    package var binds: [BindMount]
    var agents: [SSHOrGPGAgent] = []
    let candidates: [String]
    /// The real paths of all candidates for masking, including those that don't exist yet.
    var places: Set<String> = []
    /// The real paths of /run and /var/run, for which the workload gets a private, filtered view.
    var runDirectories: [String] = []
    /// The login session's runtime directories. The workload sees them as empty directories, because programs expect them to exist.
    var sessionDirectories: [String] = []

    /// Computes the masks and bind mounts from the paths that currently exist.
    ///
    /// - Parameters:
    ///   - candidates: the paths to mask if they exist.
    ///   - configurationFile: the config file, which is made read-only unless a mask hides it.
    ///   - sockets: Unix sockets that stay reachable.
    ///   - look: returns the real path and kind of a path, or nil if it doesn't exist.
    package init(
        candidates: [String], configurationFile: String?, sockets: [String],
        look: (String) -> (path: String, kind: PathFileType)?
    ) throws(LaunchFailure) {
        self.candidates = candidates
        var directories: Set<String> = []
        var files: Set<String> = []
        for candidate in candidates {
            guard let (path, kind) = look(candidate), path != "/" else { continue }
            switch kind {
            case .directory: directories.insert(path)
            case .file: files.insert(path)
            }
        }
        self.directories = directories.filter { path in
            !directories.contains { $0 != path && PathMaskPlan.isPathWithin(directory: $0, path: path) }
        }.sorted()
        let kept = self.directories
        self.files = files.filter { path in
            !kept.contains { PathMaskPlan.isPathWithin(directory: $0, path: path) }
        }.sorted()
        binds = []
        if let configurationFile, let (path, _) = look(configurationFile), !isPathMasked(path) {
            binds.append(BindMount(path, at: path, isReadOnly: true))
        }
        for socket in sockets { try bindMountSocketIfMasked(socket, resolvePath: look) }
    }

    private mutating func bindMountSocketIfMasked(
        _ socket: String, resolvePath look: (String) -> (path: String, kind: PathFileType)?
    ) throws(LaunchFailure) {
        guard let (path, _) = look(socket) else {
            throw LaunchFailure(
                "the socket \(socket) does not exist",
                fix: "start its service first, or remove it from \"sockets:\"")
        }
        guard isPathMasked(path), !binds.contains(where: { $0.target == path }) else { return }
        binds.append(BindMount(path, at: path, isReadOnly: false))
    }

    /// Returns whether a mask hides the real path `path`.
    package func isPathMasked(_ path: String) -> Bool {
        files.contains(path) || directories.contains { PathMaskPlan.isPathWithin(directory: $0, path: path) }
    }

    /// Whether a directory of the host contains anything that is, or may later be, masked or read-only. False if the directory
    /// itself is masked.
    func containsProtectedPaths(_ directory: String) -> Bool {
        !isPathMasked(directory)
            && (places + binds.map(\.target)).contains {
                $0 != directory && PathMaskPlan.isPathWithin(directory: directory, path: $0)
            }
    }

    /// The directories to watch, because a change in them could expose a masked path or replace a bind-mounted host file.
    var watchedDirectories: Set<String> {
        let outside: [String] = places.filter { !runDirectories.contains(Directory.parent(of: $0)) }
            .filter { place in
                !directories.contains { $0 != place && PathMaskPlan.isPathWithin(directory: $0, path: place) }
            }
        var watched: Set<String> = []
        for var path in outside + binds.filter({ $0.source == $0.target }).map(\.target) {
            repeat { path = Directory.parent(of: path) } while watched.insert(path).inserted
        }
        return watched
    }

    static func isPathWithin(directory: String, path: String) -> Bool {
        path == directory || path.hasPrefix(directory == "/" ? directory : directory + "/")
    }

    /// Returns the paths to mask on any host.
    ///
    /// - Parameters:
    ///   - own: mesh's directories.
    ///   - sessionDirectory: $XDG_RUNTIME_DIR, if it is set.
    ///   - multiplexers: the directories that contain tmux's sockets.
    package static func pathsToMask(
        meshDirectories own: [String], sessionDirectory: String?, tmuxDirectories multiplexers: [String]
    ) -> [String] {
        let services = [
            "mesh", "dbus", "nscd", "systemd", "screen", "docker", "containerd", "podman", "crio",
            "docker.sock", "containerd.sock", "podman.sock", "crio.sock",
        ]
        return own + ["/run/user", RunViewBackingDirectory.path] + (sessionDirectory.map { [$0] } ?? [])
            + multiplexers
            + services.flatMap { ["/run/\($0)", "/var/run/\($0)"] }
            + ["/var/lib/mesh", "/etc/mesh", "/var/cache/mesh"]
    }
}
