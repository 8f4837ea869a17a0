// Reads what the launcher and the runner record about an instance: its number and, if it has several programs, their statuses.

import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

extension Instance {
    /// The statuses of an instance's programs, if it has several.
    package static func programStatuses(ofLauncher launcher: Int32, in paths: MeshPaths) -> [ProgramStatus] {
        let bytes = directory(ofLauncher: launcher, in: paths).flatMap { directory in
            try? FileContent.read(directory + "/" + MeshPaths.programsName, atMost: 1 << 16)
        }
        return bytes.flatMap { ProgramStatus.decodeList($0) } ?? []
    }

    package static func directory(ofLauncher launcher: Int32, in paths: MeshPaths) -> String? {
        allInstanceDirectories(in: paths).first {
            readLauncherPIDAndStartTime(in: $0)?.process == UInt64(launcher)
        }
    }

    /// Returns the process ID of the instance's launcher, and its start time in milliseconds since 1970.
    static func readLauncherPIDAndStartTime(in directory: String) -> (process: UInt64, begun: UInt64)? {
        guard let record = try? FileContent.read(directory + "/launch", atMost: 4096),
            let fields = try? CBORFields(array: CBOR(canonical: record)), let process = fields[0]?.asUnsigned
        else { return nil }
        return (process, fields[2]?.asUnsigned ?? 0)
    }

    /// The instance's zero-based number; nil if no runner manages it. The number is read from the runner's directories, because a
    /// runner may renumber running instances.
    var number: UInt32? {
        guard let paths, let name = try? WorkloadName(argument: workload),
            let launcher = Instance.readLauncherPIDAndStartTime(in: directory)?.process
        else { return nil }
        let parent = FilePath.directory(of: paths.managedWorkloadDirectory(name))
        for entry in FileBytes.entryNames(inDirectory: parent) where InstanceName(entry).workload == name.name
        {
            let record = (try? FileContent.read("\(parent)/\(entry)/launch", atMost: 256)) ?? []
            if record.starts(with: "\(launcher) ".utf8) { return InstanceName(entry).number ?? 0 }
        }
        return nil
    }

    /// A name that identifies only this instance, such as `shop/web.2`. An instance without a number gets its `label`.
    package var uniqueName: String { number.map { "\(workload).\(UInt64($0) + 1)" } ?? label }
}
