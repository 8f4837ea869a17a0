// The troubles of copies: those that a home fails to renew, and those that a holder has set aside. Pure.

import Identity
import Orders
import Placement
import Primitives
import Workloads

struct CopyTroubles {
    /// Five rounds, so that a holder's reboot is no trouble.
    static let lateDuration = MonotonicTime.Duration.seconds(300)

    private var failingSince: [WorkloadName: MonotonicTime] = [:]

    /// A failure's message is left out: it may name a user's files.
    ///
    /// - Parameter known: the troubles so far, which outlast a runner.
    mutating func look(
        as host: String, _ works: [PlacedList.Work], _ facts: HostPlacer.Facts, known: [Trouble],
        at now: MonotonicTime
    ) -> [Trouble] {
        var found: [Trouble] = []
        let before: [WorkloadName: MonotonicTime] = failingSince
        failingSince = [:]
        for work in works
        where work.home == host && (work.placement.data.copies > 1 || work.placement.data.takesOver) {
            guard
                work.volumes.contains(where: {
                    facts.details.record(of: $0)?.trouble.isEmpty == false
                        || facts.details.lineages?[$0]?.hold != nil
                })
            else { continue }
            let since: MonotonicTime = before[work.workload] ?? now
            failingSince[work.workload] = since
            let trouble = Trouble(
                .copy, "\(work.workload)", on: host,
                "the copy is not being updated; run mesh check for details")
            if now - since >= CopyTroubles.lateDuration || known.contains(trouble) { found.append(trouble) }
        }
        for volume in facts.volumes {
            // `shop/data@a-20261224-120300` names the host that has written it, or `here` outside of a domain.
            let writer: String = volume.drop { $0 != "@" }.dropFirst().split(
                separator: "-", omittingEmptySubsequences: false
            ).dropLast(2).joined(separator: "-")
            guard !["", "here", host].contains(writer) else { continue }
            found.append(
                Trouble(
                    .setAside, volume, on: host,
                    "the volume may have writes that its service lacks; clear this with mesh volume remove"))
        }
        return found.sorted { $0.name < $1.name }
    }
}
