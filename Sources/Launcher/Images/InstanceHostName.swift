// The hostname of a program of an image. Programs such as Celery tell their instances apart by it.

import Identity
import Workloads

enum InstanceHostName {
    private static let bytesMaximum = 63

    /// `web-1`, `web-2`, or `web-HOST` where each host runs one. A first instance with the workload's address is `web`. A name in
    /// the config holds for all.
    static func of(_ configuration: WorkloadConfiguration) -> String {
        let name = configuration.workload.name
        let given = configuration.image.hostName
        // A Pod of several containers spells its own name out.
        guard given.isEmpty || given == name && !configuration.programs.isEmpty else { return given }
        let number = Directories.environment(MeshPaths.instanceNumberName).flatMap { UInt32($0) } ?? 0
        let mark =
            configuration.callsOwnInstances
            ? "run"
            : InstanceStatement.ordered?.tag.label ?? Directories.environment(MeshPaths.instanceHostName)
                ?? (number == 0 ? nil : "\(UInt64(number) + 1)")
        guard let mark = mark?.prefix(bytesMaximum / 2) else { return name }
        let stem = name.prefix(bytesMaximum - mark.count - 2)
        // In /etc/hosts it would hide a callee of that name.
        let taken = configuration.calls.map(\.target.name) + configuration.names.map(\.name)
        return taken.contains("\(stem)-\(mark)") ? "\(stem)--\(mark)" : "\(stem)-\(mark)"
    }
}
