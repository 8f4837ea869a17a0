// Resolves the arguments of `mesh logs` to workload patterns.

import HostSupport
import Workloads

struct LogArgumentResolver {
    /// The resulting patterns, for `LogSelection`.
    private(set) var patterns: [String] = []
    /// Whether the patterns may match several workloads.
    private(set) var isGroup: Bool
    /// Whether the selected workloads are known to exist only on this host, and not on other hosts.
    private(set) var isHere = true

    /// - Parameters:
    ///   - names: the command's arguments. If empty, the current directory's compose project is selected. If that directory has
    ///     no project, all workloads except mesh's own are selected.
    ///   - here: the workloads that have logs on this host, or run here.
    ///   - shared: the workloads that other hosts may have.
    ///   - applied: returns the workloads of the given file. Given nil, returns the workloads of the current directory's project.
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
            let name = MeshDNSNames.replacingUnderscores(instance.workload)
            let number = instance.number.map { ".\(UInt64($0) + 1)" } ?? ""
            func matchingWorkloads(_ among: Set<String>) -> [String] {
                among.filter { $0 == name || $0.hasSuffix("/" + name) }.sorted()
            }
            let found =
                matchingWorkloads(here).count == 1 ? matchingWorkloads(here) : matchingWorkloads(known)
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
