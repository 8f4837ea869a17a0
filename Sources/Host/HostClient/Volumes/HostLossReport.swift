// Describes what the loss of each host would cost, for `mesh check`, `mesh apply` and the web page.

import AgentLogic
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

package struct HostLossReport {
    package struct ServiceImpactRow {
        package let lost: String
        package let line: HostLossForecast.ServiceImpact
        package fileprivate(set) var state = CheckFinding.Severity.ok
        /// A stable name, for JSON output, of what happens to the service if the host is lost. The name doesn't depend on the
        /// wording of `text`.
        fileprivate var kind = ""
        fileprivate var successor: String?
        fileprivate var age: Int?
        fileprivate var text = ""
        fileprivate var fix = ""

        package var finding: CheckFinding {
            CheckFinding(
                subject: "if \(lost) is lost", state: state, text: "\(line.workload): \(text)", fix: fix)
        }

        package var json: JSON {
            .object([
                "lost": .text(lost), "workload": .text("\(line.workload)"), "state": .text(state.rawValue),
                "outcome": .text(kind), "host": successor.map(JSON.text) ?? .null,
                "age_seconds": age.map(JSON.number) ?? .null, "text": .text(text), "fix": .text(fix),
            ])
        }
    }

    package private(set) var rows: [ServiceImpactRow] = []

    /// - Parameter uncopied: given a workload's config, returns a description of each mount whose content would stay behind on a
    ///   lost host.
    package init(_ paths: MeshPaths, uncopied: (WorkloadSpec) -> [String]) throws {
        guard let runner = try RunnerClient(paths) else { return }
        if let domain = DomainHosts.connectIfDomainStateReceived(paths) {
            let view: VolumePlacementView = try domain.fetchDomainVolumeView()
            let groups: [VolumeGroup] = try domain.volumeGroups { _ in true }
            for host in view.hosts where host.isAlive {
                addServiceImpactRows(
                    from: HostLossForecast(losing: host.hostStatus, groups, view), view: view)
            }
            for (name, indices) in Dictionary(grouping: rows.indices, by: { rows[$0].line.workload }) {
                let mounts: [String] =
                    DeploymentOrderDiskReader.readWorkloadSpec(of: name, in: paths).map(uncopied) ?? []
                for index in indices where !mounts.isEmpty { rows[index].warnOfUncopiedMounts(mounts) }
            }
        }
        let own = DomainHosts(own: runner)
        let groups: [VolumeGroup] = try own.volumeGroups().filter { !$0.dataVolumes.isEmpty }
        guard !groups.isEmpty else { return }
        // Build a host status that includes the metadata of this host's volumes. The status that the runner reports for local
        // deployments lacks that metadata.
        let list: DeployedWorkloadList = try own.placedWorkloads()
        var status = HostStatus(host: list.host, begun: 0)
        status.details.volumeRecords = VolumeRecordStore(paths: paths).all
        let view = VolumePlacementView(
            list, hosts: [HostStatusAndLiveness(hostStatus: status, isAlive: true)], seen: [:],
            now: WallTime.currentSeconds())
        addServiceImpactRows(from: HostLossForecast(losing: status, groups, view), view: view)
    }

    private mutating func addServiceImpactRows(from forecast: HostLossForecast, view: VolumePlacementView) {
        for line in forecast.lines {
            var row = ServiceImpactRow(lost: forecast.host, line: line)
            row.fillInOutcomeAndFix(view)
            rows.append(row)
        }
    }

    /// Adds a warning that a directory in a container's file system looks like data and would stay on the lost host.
    package mutating func addContainerDataLossWarning(
        directory: String, workload name: String, lostHost host: String, fix: String
    ) {
        for index in rows.indices
        where rows[index].lost == host && rows[index].line.workload.description == name {
            rows[index].text += "; it loses its own files in \(directory)"
            guard rows[index].state == .ok else { continue }
            (rows[index].state, rows[index].fix) = (.note, fix)
        }
    }

    /// Returns the worst outcome for these workloads as one line, or nil if the report has no row for them.
    package func summarizeWorstHostLoss(for names: Set<WorkloadName>) -> (text: String, isWell: Bool)? {
        let own: [ServiceImpactRow] = rows.filter { names.contains($0.line.workload) }
        let ranked: [ServiceImpactRow?] = [
            own.first { $0.state == .bad }, own.first { $0.line.outcome == .losesData },
            own.first { $0.state == .note }, own.first { $0.age != nil }, own.first,
        ]
        guard let worst = ranked.compactMap({ $0 }).first else { return nil }
        let more: String = own.count > 1 ? " (mesh check shows the forecast for each host)" : ""
        let finding: CheckFinding = worst.finding
        return (
            "\(finding.subject), \(finding.text)\(finding.fix.isEmpty ? "" : "; \(finding.fix)")\(more)",
            worst.state == .ok
        )
    }
}

extension HostLossReport.ServiceImpactRow {
    fileprivate mutating func warnOfUncopiedMounts(_ mounts: [String]) {
        guard successor != nil, state == .ok else { return }
        state = .note
        text += ", without the content of \(mounts.joined(separator: " and "))"
        fix = "run one instance or use a named volume to keep that content, or list it in scratch:"
    }

    private func isSuccessorInSync(_ view: VolumePlacementView) -> Bool {
        guard let group = line.group, group.sync.isEnabled, let status = view.syncStatus(of: group),
            [.inSync, .idle, .writesWait].contains(status.phase)
        else { return false }
        return switch line.outcome {
        case .takesOver(let host, _), .waitsForCommand(let host, _):
            status.copies.contains { $0.host == host }
        default: false
        }
    }

    fileprivate mutating func fillInOutcomeAndFix(_ view: VolumePlacementView) {
        let command = "mesh hosts drain \(lost) --off"
        let isInSync: Bool = isSuccessorInSync(view)
        func describeLostWrites(_ age: Int?) -> String {
            if isInSync { return "no synced write is missing" }
            return age.map { "the last \(HumanReadable.duration(seconds: $0)) of writes are missing" }
                ?? "no data is missing"
        }
        state = .note
        switch line.outcome {
        case .restarts(let hosts):
            (kind, state, successor) = ("restarts", .ok, hosts.first)
            text = "starts on \(hosts.joined(separator: ", ")) within seconds"
        case .lacksHost(let left, let obstacle):
            kind = "no-host"
            text =
                (left == 0 ? "is down" : "continues with \(left) \(left == 1 ? "instance" : "instances")")
                + ", because no other host can run it" + (obstacle.map { ": \($0.host) \($0.wording)" } ?? "")
            fix = "see mesh why \(line.workload)"
        case .takesOver(let host, let seconds):
            (kind, state, successor, age) = ("takes-over", .ok, host, seconds)
            text = "\(host) takes over in about 10s, and \(describeLostWrites(seconds))"
        case .waitsForCommand(let host, let seconds):
            (kind, state, successor, age) = ("waits", .ok, host, seconds)
            text = "waits for \(command), then runs on \(host), and \(describeLostWrites(seconds))"
        case .waitsForConsent(let host, let seconds, let lacking):
            (kind, successor, age) = ("older-data", host, seconds)
            text = "\(host) has only older data, from \(HumanReadable.duration(seconds: seconds)) ago"
            fix = "add copies: 2, or bring the unreachable hosts back"
            guard !lacking.isEmpty else { break }
            text += ", without \(lacking.joined(separator: ", "))"
            fix = "the first copy with that volume has not completed yet; see mesh volume list"
        case .blocked(let host, let reason):
            (kind, successor) = ("blocked", host)
            text = "\(host) would take over but can't start it: \(reason ?? "it lacks capacity or labels")"
            fix = "fix the problem on that host, or list suitable hosts in hosts:"
        case .waitsForBackup(let seconds, let place):
            (kind, age) = ("backup", seconds)
            text =
                "waits for mesh volume restore --backup, and \(describeLostWrites(seconds))"
                + (place.hasPrefix("/") ? ", if \(place) outlives \(lost)" : "")
            fix = "add copies: 2 for a copy from the last minute"
        case .waitsForHost(let mount):
            kind = "stays"
            text = "is down and its data is unavailable, because \(mount.displayName) stays on that host"
            fix =
                mount.role == .pinned
                ? "upgrade all hosts, and apply it again" : "mesh plan shows that mount's role"
        case .losesData:
            kind = "data-lost"
            text = "its data is lost, since no other host has a copy or a backup"
            let isComing: Bool = line.group?.backups.first.map { $0.host != lost } ?? false
            fix = isComing ? "its first backup has not completed yet" : "add copies: 2, or backup:"
        case .losesLease:
            kind = "no-majority"
            text = "is stopped, because its home host would reach too few voters"
            fix = "bring the unreachable hosts back, or declare them off"
        case .endsRun:
            kind = "not-repeated"
            text = "its run is interrupted, and is not retried on another host until mesh restart"
            fix = "write restart: on-failure, if it may run twice"
        case .needs(let other):
            kind = "needs"
            text = "depends on \(other), which would be down"
        }
        if age != nil { addRestorePointWarnings(view) }
        if line.needsRegistry { addMissingImageWarning() }
        if line.unmet != nil { markDataProtectionAsUnmet(view) }
    }

    private mutating func addMissingImageWarning() {
        state = .note
        text += ", if a registry has its image"
        fix = "no eligible host has the image yet; run mesh image pull or mesh image import on one"
    }

    private mutating func addRestorePointWarnings(_ view: VolumePlacementView) {
        if !line.apart.isEmpty {
            state = .note
            text +=
                "; its data and that of \(line.apart.joined(separator: ", ")) may be restored from "
                + "different points in time"
            guard fix.isEmpty else { return }
            let isSpread: Bool = view.list.works.contains {
                line.apart.contains($0.workload.description) && $0.homeHost != line.group?.home
            }
            fix =
                (isSpread
                    ? "move them to one host with mesh volume move, and give them"
                    : "they get one snapshot once all hosts run a current release, if they have")
                + " the same hosts:, takeover:, sync: and backup:; or write independent: true"
        } else if line.group?.hasSeveralParts == true, line.group?.sync.isEnabled != true {
            text +=
                "; all of the project's data reverts to that time (independent: true exempts a service)"
        }
    }

    private mutating func markDataProtectionAsUnmet(_ view: VolumePlacementView) {
        state = .bad
        switch line.outcome {
        case .waitsForCommand:
            text = "no host takes over; it " + text
            fix = "see its takeover check for the reason"
        case .losesData, .waitsForBackup:
            fix =
                view.hosts.count(where: \.isAlive) < 2 || line.group?.home.isEmpty == true
                ? "its copies need another host: mesh invite"
                : view.hosts.contains {
                    $0.hostStatus.host != lost
                        && line.group?.placementConditionsAreMet(by: $0.hostStatus) == true
                }
                    ? "its copy is unreachable or does not exist yet: see mesh volume list"
                    : VolumeGroup.placementAdvice
        default: break
        }
    }
}
