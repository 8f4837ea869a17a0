// The keys that one `mesh apply` gives to backups without a password. A destination has one key, since it has one repository.

import HostClient
import HostSupport
import Identity
import Workloads

package struct BackupKeyChoice {
    private let paths: MeshPaths
    /// The specs of this apply that have a key, and the standing ones.
    private lazy var others: [WorkloadSpec] = {
        applied + StoredOrders.specs(in: paths).sorted { $0.key < $1.key }.map(\.value)
    }()
    private let applied: [WorkloadSpec]

    package init(applied: [WorkloadSpec], _ paths: MeshPaths) {
        self.applied = applied
        self.paths = paths
    }

    /// Gives a spec the id of its key: the former one, its destination's, or a new one that is printed.
    ///
    /// - Parameter isDryRun: nothing is made or written.
    package mutating func settle(_ spec: inout WorkloadSpec, after former: WorkloadSpec?, isDryRun: Bool)
        throws
    {
        guard let settings = spec.placement.data.backup, settings.password.isEmpty, !spec.volumes.isEmpty
        else {
            return
        }
        let before = former?.placement.data.backup
        let shared = before?.repository == settings.repository ? nil : keyOfPlace(of: spec)
        if shared == nil, let id = before?.keyID, !id.isEmpty {
            spec.placement.data.backup?.keyID = id
            others.append(spec)
            return
        }
        let password = before.flatMap { $0.password.isEmpty ? nil : BackupKey(text: $0.password) }
        let known = shared?.key ?? password ?? BackupKey.last(of: spec.volumes, paths)
        let key = try known ?? BackupKey.random()
        spec.placement.data.backup?.keyID = key.id
        guard !isDryRun else { return }
        try key.keep(for: spec.volumes, paths)
        others.append(spec)
        if let shared {
            Notices.send(
                "mesh: the backups of \(spec.workload) share their place, and so their key, with \(shared.owner)\n"
            )
        } else if known == nil {
            Notices.send(
                "mesh: the backups of \(spec.workload) have a new key, which is shown only now. Keep it away from these hosts: no"
                    + " backup can be read without it.\n  RESTIC_PASSWORD=\(key.text)\n")
        }
    }

    /// Nil where no other workload backs up there with a key that this host has.
    private mutating func keyOfPlace(of spec: WorkloadSpec) -> (key: BackupKey, owner: WorkloadName)? {
        for other in others where other.workload != spec.workload {
            guard let settings = other.placement.data.backup,
                settings.repository == spec.placement.data.backup?.repository,
                settings.host == nil || other.workload.namespace == spec.workload.namespace,
                let volume = other.volumes.first, let key = BackupKey.held(settings, of: volume, paths)
            else { continue }
            return (key, other.workload)
        }
        return nil
    }
}
