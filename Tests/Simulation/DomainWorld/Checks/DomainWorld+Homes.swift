// The invariant that homes which were chosen without knowledge of each other don't outlast their partition.

import AgentLogic
import Identity
import Orders
import Placement
import Workloads

extension DomainWorld {
    /// Enough for the turns of all hosts, a second round of them, and a retried job.
    private static let settlingSeconds: Int = 90

    /// Notes that a command or a job on `viewer` gives a volume a home, or other data on its home.
    func noteClaim(of target: DomainMachine, in epoch: UInt64, by viewer: DomainMachine) {
        let known: UInt64 =
            scenario.names.compactMap { viewer.order(of: $0)?.spec?.placement.data.epoch }.max() ?? 0
        for other in ledger.claims
        where other.host !== target && other.epoch > known && !areLinked(viewer, other.host) {
            ledger.contestedEpochs.formUnion(min(epoch, other.epoch)...max(epoch, other.epoch))
            outcome.counts[.rivalHomes] = 1
        }
        ledger.claims.append((target, epoch))
    }

    /// Whether the host's data stems from a choice that has crossed another one.
    func isRival(_ host: DomainMachine, for volume: String) -> Bool {
        host.lineageRecord(of: volume)?.lineage.map { ledger.contestedEpochs.contains($0.point.epoch) }
            == true
    }

    /// The orders name one home, and no other host keeps data that it has used under the volume's own name.
    func checkOneHome(isProjectWhole: Bool = false) {
        for _ in 0..<DomainWorld.settlingSeconds where secondHome(isProjectWhole) != nil { run(seconds: 1) }
        if let text = secondHome(isProjectWhole) { fail(.oneHome, text) }
    }

    /// Without another fault the services run on one host, and nobody has to decide anything.
    func checkRivalsSettle() {
        guard outcome.counts[.rivalHomes] != nil else { return }
        let isProjectWhole: Bool =
            !ledger.mayDifferInTime || specs.allSatisfy { !$0.placement.data.group.isEmpty }
        run(seconds: 5)
        checkOneHome(isProjectWhole: isProjectWhole)
        run(seconds: 12)
        for spec in specs
        where spec.volumes.contains(where: { ledger.held.contains("\(spec.placement.home) \($0)") }) {
            fail(.oneHome, "\(spec.workload) waits on \(spec.placement.home) for a choice between its homes")
        }
    }

    /// A host that is off has no orders to show.
    private var specs: [WorkloadSpec] {
        let viewer: DomainMachine = hosts.first(where: \.isHeard) ?? hosts[0]
        return scenario.names.compactMap { viewer.order(of: $0)?.spec }
    }

    private func secondHome(_ isProjectWhole: Bool) -> String? {
        let homes: Set<String> = Set(specs.map(\.placement.home))
        if isProjectWhole, homes.count > 1 { return "the project has the homes \(homes.sorted())" }
        for spec in specs {
            for host in hosts where host.name != spec.placement.home {
                for volume in spec.volumes
                where host.directory(of: volume) != nil && isRival(host, for: volume) {
                    guard host.lineageRecord(of: volume)?.chosenOver == nil else { continue }
                    return "\(volume) has the homes \(spec.placement.home) and \(host.name)"
                }
            }
        }
        return nil
    }
}
