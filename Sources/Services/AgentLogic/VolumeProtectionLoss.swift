// A volume that loses a protection (copies, automatic failover or backups) because workload specs change.

import Identity
import Workloads

package struct VolumeProtectionLoss: Equatable, Sendable {
    /// A setting that protects a group of volumes: copies on other hosts, automatic failover (`takeover`), or backups.
    package enum Protection: String, CaseIterable, Sendable {
        case copies, takeover, backup, sync
    }

    /// The volume's name, as `NAMESPACE/NAME`.
    package let volume: String
    /// The service that used the volume before the change.
    package let workload: WorkloadName
    package let protections: [Protection]
    /// Whether any service still mounts the volume once the changed specs are applied.
    package let isMounted: Bool

    /// Returns the volumes that would lose their copies, automatic failover or backups.
    ///
    /// - Parameters:
    ///   - current: the specs of all deployed workloads.
    ///   - changed: the specs that will replace some of the current specs.
    package static func losses(from current: [WorkloadSpec], to changed: [WorkloadSpec])
        -> [VolumeProtectionLoss]
    {
        let names = Set(changed.map(\.workload))
        let before: [String: Set<Protection>] = protectionsByVolume(of: current)
        let after: [String: Set<Protection>] = protectionsByVolume(
            of: current.filter { !names.contains($0.workload) } + changed)
        let namespaces = Set(names.map(\.namespace))
        var seen: Set<String> = []
        return current.filter { namespaces.contains($0.workload.namespace) }
            .sorted { $0.workload < $1.workload }.flatMap { spec in
                spec.dataVolumes.compactMap { volume -> VolumeProtectionLoss? in
                    let lost: Set<Protection> = (before[volume] ?? []).subtracting(after[volume] ?? [])
                    guard !lost.isEmpty, seen.insert(volume).inserted else { return nil }
                    return VolumeProtectionLoss(
                        volume: volume, workload: spec.workload,
                        protections: Protection.allCases.filter(lost.contains),
                        isMounted: after[volume] != nil)
                }
            }
    }

    private static func protectionsByVolume(of specs: [WorkloadSpec]) -> [String: Set<Protection>] {
        let members: [VolumeGroup.Member] = specs.filter { !$0.volumes.isEmpty }.map { spec in
            var member = VolumeGroup.Member(spec: spec, isStopped: false, turn: 0)
            member.spec.placement.home = ""
            return member
        }
        var found: [String: Set<Protection>] = [:]
        for group in VolumeGroup.volumeSharingSubgroups(of: members) {
            let held: [Protection] = Protection.allCases.filter { protection in
                switch protection {
                case .copies: group.copies > 1
                case .takeover: group.takesOver
                case .sync: group.sync.isEnabled
                case .backup: !group.backups.isEmpty
                }
            }
            for volume in group.volumes { found[volume] = Set(held) }
        }
        return found
    }
}
