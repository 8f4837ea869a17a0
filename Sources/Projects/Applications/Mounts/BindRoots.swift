// The directories of binds with data, indexed so that a path's enclosing ones are found without a search.

struct BindRoots {
    struct Root: Hashable {
        let volume: String
        /// On the applying host.
        let path: String
    }

    let roots: [Root]
    let volumes: Set<String>
    private let byRealPath: [String: [Root]]
    private let binds: WritableBinds

    init(_ given: [Root], _ binds: WritableBinds) {
        var seen: Set<Root> = []
        roots = given.filter { seen.insert($0).inserted }
        volumes = Set(given.map(\.volume))
        byRealPath = Dictionary(grouping: roots) { binds.resolved($0.path) }
        self.binds = binds
    }

    /// The roots that the path is, or lies in, once links are followed. The outermost come first.
    func enclosing(_ path: String) -> [Root] {
        let real: String = binds.resolved(path)
        let ancestors: [String] = ["/"] + real.split(separator: "/").map { String(real[..<$0.endIndex]) }
        return ancestors.flatMap { byRealPath[$0] ?? [] }
    }
}
