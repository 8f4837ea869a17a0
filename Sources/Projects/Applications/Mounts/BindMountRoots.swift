// The root directories of data bind mounts, indexed so that those that enclose a path are found without a linear search.

struct BindMountRoots {
    struct Root: Hashable {
        let volume: String
        /// The directory's path on the host that runs `mesh apply`.
        let path: String
    }

    let roots: [Root]
    let volumes: Set<String>
    private let byRealPath: [String: [Root]]
    private let binds: WritableBindMounts

    init(_ given: [Root], _ binds: WritableBindMounts) {
        var seen: Set<Root> = []
        roots = given.filter { seen.insert($0).inserted }
        volumes = Set(given.map(\.volume))
        byRealPath = Dictionary(grouping: roots) { binds.resolvingSymlinks($0.path) }
        self.binds = binds
    }

    /// Returns the roots that equal or contain `path` after resolving symbolic links, outermost first.
    func enclosingRoots(_ path: String) -> [Root] {
        let real: String = binds.resolvingSymlinks(path)
        let ancestors: [String] = ["/"] + real.split(separator: "/").map { String(real[..<$0.endIndex]) }
        return ancestors.flatMap { byRealPath[$0] ?? [] }
    }
}
