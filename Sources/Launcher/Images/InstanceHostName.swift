// Chooses the hostname for a program that runs from an image. Programs such as Celery use it to distinguish their instances.

import Identity
import Workloads

enum InstanceHostName {
    private static let bytesMaximum = 63

    /// Returns the instance's hostname, such as `web-1`, `web-2`, or `web-HOST` if each host runs one instance. The first
    /// instance is normally plain `web` if it uses the workload's address. A hostname set in the config applies to all instances.
    static func hostNameForInstance(configuredBy configuration: WorkloadConfiguration) -> String {
        let name = configuration.workload.name
        let given = configuration.image.hostName
        // A multi-container Pod explicitly sets the hostname to the workload's name. Treat that case as if no hostname were set.
        guard given.isEmpty || given == name && !configuration.programs.isEmpty else { return given }
        let number =
            MeshDirectorySetup.environmentVariable(MeshPaths.instanceNumberName).flatMap { UInt32($0) } ?? 0
        let mark =
            configuration.callsOwnInstances
            ? "run"
            : InstanceAddressAndDNSInfo.fromEnvironment?.tag.label ?? MeshDirectorySetup.environmentVariable(
                MeshPaths.instanceHostName)
                ?? (number == 0 ? nil : "\(UInt64(number) + 1)")
        guard let mark = mark?.prefix(bytesMaximum / 2) else { return name }
        let stem = name.prefix(bytesMaximum - mark.count - 2)
        // Avoid the name of a workload that this one calls, because the hostname's entry in /etc/hosts would shadow it.
        let taken = configuration.calls.compactMap(\.target.local?.name) + configuration.names.map(\.name)
        return taken.contains("\(stem)-\(mark)") ? "\(stem)--\(mark)" : "\(stem)-\(mark)"
    }
}
