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
        let cause: String =
            !reason.isEmpty
            ? reason
            : group.copyCandidateHosts(in: view.hosts).isEmpty
                ? "no other reachable host is eligible for a copy; see mesh hosts"
                : phase == .alone ? "see mesh hosts" : "the copy is being prepared"
        (text, fix) = describe(home: group.home, cause: cause, volume: group.volumes[0])
        if !view.isAlive(group.home) {
            (isKnown, text, fix) = (
                false, "unknown: \(group.home) is not responding; it last reported: \(text)", "see mesh ps"
            )
        }
    }

    private func describe(home: String, cause: String, volume: String) -> (text: String, fix: String) {
        let start: String = since.map { " since \(WallTime.rfc3339(seconds: $0))" } ?? ""

        return switch phase {
        case .inSync: ("in sync with \(hosts.joined(separator: ", "))", "")
        case .idle: ("not in use, so it is copied by snapshots", "")
        case .catchingUp:
            ("catching up, so new writes are safe only on \(home)", cause)
        case .alone: ("alone\(start), so new writes are safe only on \(home)", cause)
        case .writesWait:
            (
                "writes wait\(start), until a copy is in sync",
                "\(cause); sync: true would continue without a copy"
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

    /// Returns a note for each group that a host reports as not in sync.
    ///
    /// - Parameter name: a workload of the only group to consider, or nil for all groups.
    package static func notesOnGroupsNotInSync(of name: WorkloadName? = nil, _ hosts: DomainHosts?)
        -> [String]
    {
        let statuses: [VolumeSyncStatus] = ((try? hosts?.allHosts()) ?? []).filter(\.isAlive).flatMap(
            \.hostStatus.details.syncStatuses.values)
        guard let hosts, statuses.contains(where: { $0.phase != .inSync && $0.phase != .idle }) else {
            return []
        }
        return all(hosts.runner.paths).filter { group, report in
            report.phase != .inSync && report.phase != .idle
                && name.map { group.workloads.contains($0.description) } != false
        }.map { "\($0.group.title): \($0.report.line)" }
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

    /// Returns a finding if the domain has services with `sync`, and this host can neither run them nor keep their copies.
    package static func missingDeviceFindings(_ paths: MeshPaths) -> [CheckFinding] {
        guard access("/dev/fuse", R_OK | W_OK) != 0, !all(paths).isEmpty else { return [] }
        return [
            .note(
                "sync",
                "mesh can't open /dev/fuse here, so this host neither runs services with sync nor keeps their copies",
                fix: "run as root: modprobe fuse && chmod 666 /dev/fuse")
        ]
    }

    /// Describes what a copy lacks after the loss of its home. Returns nil unless the home last reported the copy as in sync.
    package static func completeness(
        of copy: VolumeRecord, on host: String, _ group: VolumeGroup, _ view: VolumePlacementView
    ) -> String? {
        guard group.sync.isEnabled,
            let listed = view.syncStatus(of: group)?.copies,
            listed.contains(SyncedCopy(host: host, session: copy.session))
        else { return nil }
        let others: [HostStatusAndLiveness] = view.hosts.filter { $0.hostStatus.host != group.home }
        // Under `strict`, only another host's copy could have acknowledged later writes.
        let isNewest: Bool = others.allSatisfy { other in
            other.isAlive
                && other.hostStatus.details.volumeCopies(containingAnyOf: group.volumes).allSatisfy {
                    $0.time <= copy.time
                        || listed.contains(SyncedCopy(host: other.hostStatus.host, session: $0.session))
                }
        }
        return group.sync == .strict && isNewest
            ? "was in sync, and no synced write is missing"
            : "is complete up to \(WallTime.rfc3339(seconds: Int(copy.time / 1_000))); later writes are missing only if \(group.home) kept running"
    }
}
