import ArgumentParser
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Workloads

/// The workloads that an order is for.
struct ManagedNames: ParsableArguments {
    @Argument(
        help: """
            NAME or NAMESPACE/NAME, as mesh ps shows them, NAMESPACE/* for all of one, or the file that they were applied \
            from; one or several.
            """)
    var names: [String]

    /// Resolves each name among `sources`, so that no order is sent before all names are known.
    ///
    /// - Parameter sources: the file of each workload.
    static func workloads(
        _ names: [String], among sources: [WorkloadName: String]
    ) throws(CommandError) -> [WorkloadName] {
        var found: [WorkloadName] = []
        let all = sources.keys.sorted()
        for name in names {
            let workloads = called(name, among: all)
            guard workloads.count <= 1 else {
                throw CommandError(
                    "\"\(name)\" means several workloads",
                    fix: "use one of: \(workloads.map(\.description).joined(separator: ", "))")
            }
            let meant = workloads.isEmpty ? group(name, among: sources) : workloads
            guard !meant.isEmpty else {
                let near = Spelling.nearest(to: name, among: all.map(\.name))
                throw CommandError(
                    "no workload \"\(name)\" is managed here",
                    fix: near.map { "did you mean \($0)?" } ?? "mesh ps shows those that are")
            }
            found += meant.filter { !found.contains($0) }
        }
        return found
    }

    /// An instance stands for its workload.
    static func called(_ text: String, among all: [WorkloadName]) -> [WorkloadName] {
        let name = InstanceName(text).workload
        return all.filter { $0.description == name || $0.name == name }
    }

    /// The workloads of `shop/*`, or of a file.
    private static func group(_ name: String, among sources: [WorkloadName: String]) -> [WorkloadName] {
        let intruders = ReservedNamespace.intruders(among: sources)
        let sources = sources.filter { !$0.key.isHidden(besides: intruders) }
        if name.hasSuffix("/*") { return sources.keys.filter { $0.namespace == name.dropLast(2) }.sorted() }
        guard let path = realpath(name, nil) else { return [] }
        defer { free(path) }
        let file = String(cString: path)
        let applied = sources.filter { $0.value == file }.map(\.key)
        guard applied.isEmpty else { return applied.sorted() }
        // The file was applied on another host, from another directory.
        let named = (try? AppliedFiles([file], trustDomain: nil))?.workloads.map(\.spec.workload) ?? []
        return named.filter { sources[$0] != nil }.sorted()
    }
}
