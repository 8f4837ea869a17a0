// The workloads that the arguments of `mesh logs` mean.

import HostSupport
import Workloads

struct LogNames {
    /// For `LogSelection`.
    private(set) var patterns: [String] = []
    /// Whether several workloads may be meant.
    private(set) var isGroup: Bool
    /// Whether this host alone has them.
    private(set) var isHere = true

    /// - Parameters:
    ///   - names: none for the compose project of this directory, or for all where it has none.
    ///   - here: the workloads that have logs on this host, or run here.
    ///   - shared: those that other hosts may have.
    ///   - applied: the workloads of a file; of this directory's for nil.
    init(_ names: [String], here: Set<String>, shared: Set<String>, applied: (String?) -> [String])
        throws(CommandError)
    {
        isGroup = names.count != 1
        let known = here.union(shared)
        if names.isEmpty {
            patterns = applied(nil)
            if patterns.isEmpty { patterns = known.filter { !$0.hasPrefix("mesh/") }.sorted() }
            isHere = shared.isDisjoint(with: patterns)
        }
        for text in names {
            let instance = InstanceName(text)
            let name = MeshNames.dashed(instance.workload)
            let number = instance.number.map { ".\(UInt64($0) + 1)" } ?? ""
            func called(_ among: Set<String>) -> [String] {
                among.filter { $0 == name || $0.hasSuffix("/" + name) }.sorted()
            }
            let found = called(here).count == 1 ? called(here) : called(known)
            guard found.count <= 1 else {
                throw CommandError(
                    "\"\(text)\" matches several workloads",
                    fix: "use one of: \(found.joined(separator: ", "))"
                )
            }
            if let workload = found.first {
                patterns.append(workload + number)
                isHere = isHere && !shared.contains(workload)
            } else if known.contains(where: { $0.hasPrefix(name + "/") }) {
                patterns = patterns + [name + "/*"]
                isGroup = true
                isHere = false
            } else if case let workloads = applied(text), !workloads.isEmpty {
                patterns = patterns + workloads
                isGroup = true
                isHere = false
            } else {
                patterns.append((name.contains("/") ? name : "*/" + name) + number)
                isGroup = isGroup || name.contains { "*?[".contains($0) }
                isHere = false
            }
        }
    }
}
