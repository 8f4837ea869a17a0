// The root directories of data bind mounts, indexed so that those that enclose a path are found without a linear search.

struct BindMountRoots {
    struct RootDirectory: Hashable {
        let volume: String
        /// The directory's path on the host that runs `mesh apply`.
        let path: String
    }

    let roots: [RootDirectory]
    let volumes: Set<String>
    private let byRealPath: [String: [RootDirectory]]
    private let binds: WritableBindMounts

    init(_ given: [RootDirectory], _ binds: WritableBindMounts) {
        var seen: Set<RootDirectory> = []
        roots = given.filter { seen.insert($0).inserted }
        volumes = Set(given.map(\.volume))
        byRealPath = Dictionary(grouping: roots) { binds.resolvingSymlinks($0.path) }
        self.binds = binds
    }

    /// Returns the roots that equal or contain `path` after resolving symbolic links, outermost first.
    func rootDirectories(containing path: String) -> [RootDirectory] {
        let real: String = binds.resolvingSymlinks(path)
        let ancestors: [String] = ["/"] + real.split(separator: "/").map { String(real[..<$0.endIndex]) }
        return ancestors.flatMap { byRealPath[$0] ?? [] }
    }
}
