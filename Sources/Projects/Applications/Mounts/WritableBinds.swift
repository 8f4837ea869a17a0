// The host directories that workloads can write to, and the paths that lead through them.
//
// A workload can replace any entry of such a directory by a link. So a path that enters one has to stay inside it, or mesh would
// mount, read or send whichever file of the host the workload has chosen.

import Workloads

package final class WritableBinds {
    /// A path that enters a writable directory.
    package struct Passage: Equatable {
        /// The outermost such directory, with the links above it followed.
        package let root: String
        /// The rest of the path as it is spelled, with a leading slash.
        package let subpath: String
    }

    /// As the kernel's.
    private static let linksMaximum: Int = 40

    private let readLink: (String) -> String?
    /// Each link is read once, so that a workload can't change it between two decisions.
    private var targets: [String: String?] = [:]
    private var roots: Set<String> = []
    private var resolutions: [String: String] = [:]

    /// - Parameter readLink: the target of a link; nil for any other path.
    package init(readLink: @escaping (String) -> String? = { _ in nil }) { self.readLink = readLink }

    /// Adds the writable binds of a workload. Binds that hold its own file or the system's files are left out: their workload
    /// can change the project or the host anyway, and their owners keep links in them.
    package func add(_ configuration: WorkloadConfiguration, _ spec: WorkloadSpec) {
        for volume in configuration.images.flatMap(\.volumes) where !volume.isReadOnly {
            guard case .path(let given) = volume.source else { continue }
            let path: String = MountRoles.whole(given, in: spec.directory)
            let isInProject: Bool = spec.directory != "/" && path.isWithin(path: spec.directory)
            guard path == "/tmp" || !MountRoles.isOfHost(path, isReadOnly: false, isInProject: isInProject),
                !resolved(spec.source).isWithin(path: resolved(path))
            else { continue }
            roots.insert(resolved(path))
        }
    }

    /// The path with all links followed, as far as it exists.
    package func resolved(_ path: String) -> String {
        if let known = resolutions[path] { return known }
        let real: String = follow(path).real
        resolutions[path] = real
        return real
    }

    /// Nil if the path enters no writable directory.
    package func passage(of path: String) -> Passage? { follow(path).passage }

    /// Throws if a link leads the path out of a writable directory.
    package func refuseEscape(of path: String) throws(ConfigurationError) {
        let (real, passage) = follow(path)
        guard let passage, !real.isWithin(path: passage.root) else { return }
        throw ConfigurationError(
            "\(path) is a symlink that points outside \(passage.root), which a service can write to",
            fix: "remove the link; if you created it yourself, mount its target instead")
    }

    private func follow(_ path: String) -> (real: String, passage: Passage?) {
        var rest: [Substring] = path.split(separator: "/").reversed()
        var real: String = ""
        var passage: Passage?
        var links: Int = 0
        while let part = rest.popLast() {
            if part == "." { continue }
            if part == ".." {
                real = String(real[..<(real.lastIndex(of: "/") ?? real.startIndex)])
                continue
            }
            if passage == nil, roots.contains(real) {
                passage = Passage(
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
            guard links <= WritableBinds.linksMaximum else { return (next, passage) }
            if target.hasPrefix("/") { real = "" }
            rest += target.split(separator: "/").reversed()
        }
        return (real.isEmpty ? "/" : real, passage)
    }
}
