// Detects two conditions for alerts. Does no I/O.
//
// - The host that stores a volume fails to update the volume's copies on other hosts.
// - This host keeps another host's version of a volume under a different name, because it may have writes that the service lacks.

import Identity
import Orders
import Placement
import Primitives
import Workloads

struct VolumeCopyFailureDetector {
    /// How long a copy must keep failing before an alert is raised. This is five rounds of copying, so a reboot of the host that
    /// stores the copy normally raises no alert.
    static let lateDuration = MonotonicTime.Duration.seconds(300)

    /// How long a synchronous copy may take to catch up before an alert is raised, so that an ordinary start raises none.
    private static let catchUpDuration: MonotonicTime.Duration = .seconds(15)

    private var failingSince: [WorkloadName: MonotonicTime] = [:]
    private var catchingUpSince: [WorkloadName: MonotonicTime] = [:]

    /// Returns this host's current problems with volume copies. The alerts don't say why copying failed, because the error
    /// message may name a user's files.
    ///
    /// - Parameter known: the problems reported so far. This list survives a restart of the runner.
    mutating func detectCopyProblems(
        onHost host: String, _ works: [DeployedWorkloadList.PlacedWorkload],
        _ facts: HostPlacer.LocalHostState,
        known: [AlertCondition],
        at now: MonotonicTime
    ) -> [AlertCondition] {
        var found: [AlertCondition] = []
        let before: [WorkloadName: MonotonicTime] = failingSince
        failingSince = [:]
        for work in works
        where work.homeHost == host && work.placement.data.isCopied {
            guard
                work.volumes.contains(where: {
                    facts.details.volumeRecord(of: $0)?.trouble.isEmpty == false
                        || facts.details.lineages?[$0]?.hold != nil
                })
            else { continue }
            let since: MonotonicTime = before[work.workload] ?? now
            failingSince[work.workload] = since
            let trouble = AlertCondition(
                .copy, "\(work.workload)", on: host,
                "the copy is not being updated; run mesh check for details")
            if now - since >= VolumeCopyFailureDetector.lateDuration || known.contains(trouble) {
                found.append(trouble)
            }
        }
        found += syncProblems(onHost: host, works, facts, known: known, at: now).filter { problem in
            !found.contains { $0.key == problem.key }
        }
        for volume in facts.volumes {
            // The name of a volume that was set aside, such as `shop/data@a-20261224-120300`, contains the host that wrote the
            // volume (`a`). Outside a domain, the name contains `here` instead.
            let writer: String = volume.drop { $0 != "@" }.dropFirst().split(
                separator: "-", omittingEmptySubsequences: false
            ).dropLast(2).joined(separator: "-")
            guard !["", "here", host].contains(writer) else { continue }
            found.append(
                AlertCondition(
                    .setAside, volume, on: host,
                    "the volume may have writes that its service lacks; clear this with mesh volume remove"))
        }
        return found.sorted { $0.name < $1.name }
    }

    private mutating func syncProblems(
        onHost host: String, _ works: [DeployedWorkloadList.PlacedWorkload],
        _ facts: HostPlacer.LocalHostState,
        known: [AlertCondition], at now: MonotonicTime
    ) -> [AlertCondition] {
        let before: [WorkloadName: MonotonicTime] = catchingUpSince
        catchingUpSince = [:]
        return works.filter { $0.homeHost == host }.compactMap { work in
            let phases = Set(work.volumes.compactMap { facts.details.syncStatuses[$0]?.phase }).subtracting([
                .idle, .inSync,
            ])
            guard !phases.isEmpty else { return nil }
            let problem = AlertCondition(
                .copy, "\(work.workload)", on: host,
                phases.contains(.writesWait)
                    ? "its writes wait until a copy is in sync; see mesh check"
                    : "not in sync, so synced writes may be lost with this host; see mesh check")
            let since: MonotonicTime = before[work.workload] ?? now
            catchingUpSince[work.workload] = since
            let isExpected: Bool =
                phases.isSubset(of: [.catchingUp, .writesWait])
                && now - since < VolumeCopyFailureDetector.catchUpDuration
            return isExpected && !known.contains(problem) ? nil : problem
        }
    }
}
