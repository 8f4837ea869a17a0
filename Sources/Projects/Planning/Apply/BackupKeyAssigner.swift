// Chooses the keys that one `mesh apply` assigns to backups without a password. Backups to the same destination normally share
// one key, because they share one repository.

import AgentLogic
import Identity
import Primitives
import Workloads

struct BackupKeyAssigner {
    private let draft: ChangePlanBuilder
    /// The workloads whose backup key another workload may share. These are the workloads with backups that are being applied,
    /// are already deployed, or have got a backup key during this `mesh apply`.
    private var others: [WorkloadSpec]
    /// The backup keys that this `mesh apply` plans to store, by key id.
    private var planned: [String: String] = [:]

    init(applied: [WorkloadSpec], _ draft: ChangePlanBuilder) {
        self.draft = draft
        let hasBackups: Bool = applied.contains { $0.placement.data.backup != nil }
        others = hasBackups ? (applied + draft.facts.specs).filter { $0.placement.data.backup != nil } : []
    }

    /// Chooses the backup key of a workload whose backups have no password, and stores the key's id in `spec`. If possible,
    /// reuses the key of other backups to the same destination, or the workload's previous key. Otherwise generates a key and
    /// shows it to the user.
    mutating func assignBackupKeyID(to spec: inout WorkloadSpec, previousSpec former: WorkloadSpec?) {
        guard let settings = spec.placement.data.backup, settings.password.isEmpty, !spec.volumes.isEmpty
        else {
            return
        }
        let before: BackupSettings? = former?.placement.data.backup
        let shared: (key: String, owner: WorkloadName)? =
            before?.repository == settings.repository ? nil : existingKeyForSameDestination(as: spec)
        defer { others.append(spec) }
        if shared == nil, let id = before?.keyID, !id.isEmpty {
            spec.placement.data.backup?.keyID = id
            return
        }
        let password: String? = before.flatMap { $0.password.isEmpty ? nil : $0.password }
        let known: String? = shared?.key ?? password ?? draft.queryText(.lastBackupKey(spec.volumes))
        let key: String = known ?? newKey()
        let id: String = BackupSettings.keyFingerprint(of: key)
        spec.placement.data.backup?.keyID = id
        planned[id] = key
        var notice: String?
        if let shared {
            notice =
                "\(spec.workload) needs no new backup key; it uses the repository and the key of \(shared.owner)"
        } else if known == nil {
            notice =
                "the backups of \(spec.workload) have a new key, which is shown only now. Store it outside "
                + "these hosts: no"
                + " backup can be read without it.\n  RESTIC_PASSWORD=\(key)"
        }
        draft.add(.storeKey(key, volumes: spec.volumes, notice: notice))
    }

    private func newKey() -> String {
        let bytes: [UInt8] = draft.nextPseudorandomBytes()
        return (0..<5).map { (group: Int) -> String in Array(bytes[group * 4..<group * 4 + 4]).hex }
            .joined(separator: "-")
    }

    /// Returns the key of another workload that backs up to the same destination as `spec`. Returns nil if there is no such
    /// workload, or if this host doesn't have the key.
    private func existingKeyForSameDestination(as spec: WorkloadSpec) -> (key: String, owner: WorkloadName)? {
        for other in others where other.workload != spec.workload {
            guard let settings = other.placement.data.backup,
                settings.repository == spec.placement.data.backup?.repository,
                settings.host == nil || other.workload.namespace == spec.workload.namespace,
                let volume = other.volumes.first
            else { continue }
            if !settings.password.isEmpty { return (settings.password, other.workload) }
            if !settings.keyID.isEmpty,
                let key = planned[settings.keyID]
                    ?? draft.queryText(.backupKey(id: settings.keyID, volume: volume))
            {
                return (key, other.workload)
            }
        }
        return nil
    }
}
