// Remembers that a synchronous copy has differed from its volumes. The failure is reported until the same host passes an audit.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import SystemIO
import Workloads

struct FailedAuditRecord {
    private let group: VolumeGroup
    private let paths: MeshPaths
    /// The file that contains the name of the host with the differing copy.
    private let path: String

    init(of group: VolumeGroup, _ paths: MeshPaths) {
        (self.group, self.paths) = (group, paths)
        path = SnapshotStore.directoryPath(for: .own, volumes: group.volumes, in: paths) + "/differed"
    }

    var failure: CommandError? {
        guard group.sync.isEnabled, let host = FileBytes.readText(path) else { return nil }
        return CommandError(
            "an audit found that the copy on \(host) differed from the volumes, which then replaced it",
            fix:
                "change these volumes only through their services, then check again with mesh volume copy \(group.volumes[0])"
        )
    }

    func recordAudit(of host: String, isEqual: Bool) {
        if isEqual {
            if FileBytes.readText(path) == host { unlink(path) }
            return
        }
        try? FileBytes.replace(path, with: Array(host.utf8))
        guard let failure else { return }
        AgentLog.write("\(group.title): \(failure)")
        VolumeCopySender.recordCopyProblem(failure.description, group, paths)
    }
}
