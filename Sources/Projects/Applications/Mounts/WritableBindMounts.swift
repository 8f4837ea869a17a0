// Tracks the host directories that workloads can write to, and validates the paths that pass through them.
//
// A workload can replace any entry of such a directory with a symbolic link. A path that enters the directory must therefore stay
// inside it. Otherwise mesh would mount, read or send any host file that the workload chooses.

import Workloads

package final class WritableBindMounts {
    /// A path, split at the point where it enters a workload-writable directory.
    package struct PathInWritableMount: Equatable {
        /// The outermost writable directory on the path, with the symbolic links above it resolved.
        package let root: String
        /// The unresolved remainder of the path, with a leading slash.
        package let subpath: String
    }

    /// The maximum number of symbolic links followed in one path, which equals the kernel's limit.
    private static let linksMaximum: Int = 40

    private let readLink: (String) -> String?
    /// The cached link targets. This object reads each link only once, so that its checks agree even if a workload changes the link.
    private var targets: [String: String?] = [:]
    private var roots: Set<String> = []
    private var resolutions: [String: String] = [:]

    /// - Parameter readLink: returns a symbolic link's target, or nil for any other path.
    package init(readLink: @escaping (String) -> String? = { _ in nil }) { self.readLink = readLink }

    /// Adds a workload's writable bind mounts. Skips mounts that contain the workload's own config file or system files. A
    /// workload with such a mount can already modify the project or the host, and users keep legitimate symbolic links in those
    /// directories.
    package func addWritableMounts(of configuration: WorkloadConfiguration, spec: WorkloadSpec) {
        for volume in configuration.images.flatMap(\.volumes) where !volume.isReadOnly {
            guard case .path(let given) = volume.source else { continue }
            let path: String = MountRoleAssigner.absolutePath(given, in: spec.directory)
            let isInProject: Bool = spec.directory != "/" && path.isWithin(path: spec.directory)
            guard
                path == "/tmp"
                    || !MountRoleAssigner.isSystemPath(path, isReadOnly: false, isInProject: isInProject),
                !resolvingSymlinks(spec.source).isWithin(path: resolvingSymlinks(path))
            else { continue }
            roots.insert(resolvingSymlinks(path))
        }
    }

    /// Returns `path` with all symbolic links resolved, as far as the path exists.
    package func resolvingSymlinks(_ path: String) -> String {
        if let known = resolutions[path] { return known }
        let real: String = resolveAndSplitAtWritableDirectory(path).real
        resolutions[path] = real
        return real
    }

    /// Returns where `path` enters a writable directory, or nil if it enters none.
    package func splitAtWritableMount(_ path: String) -> PathInWritableMount? {
        resolveAndSplitAtWritableDirectory(path).passage
    }

    /// Throws if `path` enters a writable directory and then leaves it through a symbolic link.
    package func requireNoSymlinkEscape(of path: String) throws(ConfigurationError) {
        let (real, passage) = resolveAndSplitAtWritableDirectory(path)
        guard let passage, !real.isWithin(path: passage.root) else { return }
        throw ConfigurationError(
            "\(path) is a symlink that points outside \(passage.root), which a service can write to",
            fix: "remove the link; if you created it yourself, mount its target instead")
    }

    private func resolveAndSplitAtWritableDirectory(_ path: String) -> (
        real: String, passage: PathInWritableMount?
    ) {
        var rest: [Substring] = path.split(separator: "/").reversed()
        var real: String = ""
        var passage: PathInWritableMount?
        var links: Int = 0
        while let part = rest.popLast() {
            if part == "." { continue }
            if part == ".." {
                real = String(real[..<(real.lastIndex(of: "/") ?? real.startIndex)])
                continue
            }
            if passage == nil, roots.contains(real) {
                passage = PathInWritableMount(
                    root: real, subpath: "/" + ([part] + rest.reversed()).joined(separator: "/"))
            }
            let next: String = "\(real)/\(part)"
            let target: String? = targets[next] ?? readLink(next)
            targets[next] = .some(target)
            guard let target else {
                real = next
                continue
            }
            links += 1
            guard links <= WritableBindMounts.linksMaximum else { return (next, passage) }
            if target.hasPrefix("/") { real = "" }
            rest += target.split(separator: "/").reversed()
        }
        return (real.isEmpty ? "/" : real, passage)
    }
}
