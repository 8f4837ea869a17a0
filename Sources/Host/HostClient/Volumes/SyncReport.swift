// Describes whether the promise of `sync` holds for a group of services, for `mesh volume list`, `mesh check` and `mesh apply`.

import AgentLogic
import Glibc
import HostSupport
import Identity
import Placement
import Primitives
import SystemIO
import Workloads

package struct SyncReport {
    package let phase: VolumeSyncStatus.Phase
    private let mode: VolumeSyncMode
    private let title: String
    private let since: Int?
    private let hosts: [String]
    private var text: String = ""
    private var fix: String = ""
    /// Whether the home is responding, so that the phase is current.
    private var isKnown: Bool = true

    package var line: String { text + (fix.isEmpty ? "" : "; \(fix)") }

    package var finding: CheckFinding {
        let severity: CheckFinding.Severity =
            !isKnown ? .bad : phase == .inSync ? .ok : phase == .idle ? .note : .bad
        return CheckFinding(subject: "sync", state: severity, text: "\(title): \(text)", fix: fix)
    }

    package var json: JSON {
        .object([
            "mode": .text(mode.isEnabled ? mode.rawValue : "false"),
            "state": .text(isKnown ? phase.rawValue : "unknown"),
            "hosts": .list(hosts.map(JSON.text)),
            "since": since.map { .text(WallTime.rfc3339(seconds: $0)) } ?? .null, "says": .text(line),
        ])
    }

    /// Returns nil for a group without `sync`.
    ///
    /// - Parameter view: nil if this host isn't in a domain.
    package init?(_ group: VolumeGroup, _ view: VolumePlacementView?) {
        let status: VolumeSyncStatus? = group.home.isEmpty ? nil : view?.syncStatus(of: group)
        guard group.sync.isEnabled || status?.phase == .dropped else { return nil }
        (mode, title) = (group.sync, group.title)
        phase =
            status.map { $0.phase == .dropped && group.sync.isEnabled ? .catchingUp : $0.phase }
            ?? (group.home.isEmpty ? .alone : .catchingUp)
        since = status.flatMap { $0.since == 0 ? nil : Int($0.since) }
        hosts = phase == .inSync || phase == .idle ? (status?.copies ?? []).map(\.host).sorted() : []
        guard let view, !group.home.isEmpty else {
            (text, fix) = (
                "alone: sync needs a second host", "add one with mesh invite, and apply the file on a manager"
            )
            return
        }
        let reason: String =
            group.volumes.compactMap { view.status(of: group.home)?.details.volumeRecord(of: $0)?.trouble }
            .first { !$0.isEmpty } ?? ""
        (text, fix) = describe(home: group.home, reason: reason, volume: group.volumes[0])
        if !view.isAlive(group.home) {
            (isKnown, text, fix) = (
                false, "unknown: \(group.home) is not responding; it last reported: \(text)", "see mesh ps"
            )
        }
    }

    private func describe(home: String, reason: String, volume: String) -> (text: String, fix: String) {
        let start: String = since.map { " since \(WallTime.rfc3339(seconds: $0))" } ?? ""
        let cause: String = reason.isEmpty ? "see mesh hosts" : reason
        return switch phase {
        case .inSync: ("in sync with \(hosts.joined(separator: ", "))", "")
        case .idle: ("not in use, so it is copied by snapshots", "")
        case .catchingUp:
            (
                "catching up, so synced writes are only on \(home)",
                reason.isEmpty ? "the copy is being prepared" : reason
            )
        case .alone: ("alone\(start), so synced writes are only on \(home)", cause)
        case .writesWait:
            (
                "writes wait\(start), because no copy is in sync",
                "\(cause); to continue without a copy, apply sync: true"
            )
        case .dropped:
            (
                "sync was turned off by an earlier release of mesh, which ignores that key",
                "apply the file again with this release; to leave it off, write sync: false"
            )
        case .failed:
            (
                "a sync failed on the disk of \(home)",
                "check that disk; then use the copy (mesh volume restore \(volume)) or the files (mesh volume accept \(volume))"
            )
        }
    }

    /// Returns the reports of all groups that have `sync`.
    package static func all(_ paths: MeshPaths) -> [(group: VolumeGroup, report: SyncReport)] {
        let view: VolumePlacementView? = try? DomainHosts.connectIfDomainStateReceived(paths)?
            .fetchDomainVolumeView()
        return ((try? VolumeGroup.localAndDomainVolumeGroups(in: paths)) ?? []).compactMap { group in
            SyncReport(group, view).map { (group, $0) }
        }
    }

    /// Waits briefly for the workloads' copies to catch up, and returns a note for each group that is still not in sync.
    package static func notesAfterApply(of specs: [WorkloadSpec], _ paths: MeshPaths) -> [String] {
        guard specs.contains(where: \.placement.data.sync.isEnabled) else { return [] }
        let names = Set(specs.map(\.workload.description))
        let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + 10_000
        while true {
            let pending: [(group: VolumeGroup, report: SyncReport)] = all(paths).filter {
                !names.isDisjoint(with: $0.group.workloads) && $0.report.phase != .inSync
                    && !$0.group.members.allSatisfy(\.isStopped)
            }
            if pending.allSatisfy({ $0.report.phase == .alone })
                || MonotonicTime.millisecondsExcludingSuspend() >= deadline
            {
                return pending.map { "note: sync doesn't protect \($0.group.title) yet: \($0.report.line)" }
            }
            usleep(250_000)
        }
    }

    /// Describes what a copy lacks after the loss of its home. Returns nil unless the home last reported the copy as in sync.
    package static func completeness(
        of copy: VolumeRecord, on host: String, _ group: VolumeGroup, _ view: VolumePlacementView
    ) -> String? {
        guard group.sync.isEnabled,
            view.syncStatus(of: group)?.copies.contains(SyncedCopy(host: host, session: copy.session)) == true
        else { return nil }
        let others: [HostStatusAndLiveness] = view.hosts.filter { $0.hostStatus.host != group.home }
        // Under `strict`, only another host's copy could have acknowledged later writes.
        let isNewest: Bool = others.allSatisfy { other in
            other.isAlive
                && other.hostStatus.details.volumeCopies(containingAnyOf: group.volumes).allSatisfy {
                    $0.time <= copy.time
                }
        }
        return group.sync == .strict && isNewest
            ? "was in sync, and no synced write is missing"
            : "is complete up to \(WallTime.rfc3339(seconds: Int(copy.time / 1_000))); later writes are missing only if \(group.home) kept running"
    }
}
