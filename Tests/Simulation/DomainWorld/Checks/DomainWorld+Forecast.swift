// After the healing a host is lost, and the outcome has to be the one that was forecast.

import AgentLogic
import Placement
import Workloads

extension DomainWorld {
    private static let lossSeconds: Int = 20

    func tryForecast() {
        // Three of four domains are first made less fit for a loss.
        let weakened: DomainMachine = hosts[number(below: hosts.count)]
        switch number(below: 8) {
        case 0, 1: set(weakened.name, to: .cordoned, on: hosts[0])
        case 2..<6 where !weakened.isInUse(volumes): kill(weakened, seconds: 1_000)
        default: break
        }
        run(seconds: 12)
        // A move or a transfer may still be under way, and a forecast holds for a domain at rest.
        for _ in 0..<90 {
            // The status with a new copy arrives a second later.
            let copies: Int? = outcome.counts[.copy]
            run(seconds: 1)
            if isAtRest, outcome.counts[.copy] == copies { break }
        }
        let living: [DomainMachine] = hosts.filter(\.isUp)
        guard outcome.violation == nil, isAtRest, let group = living[0].groups.first,
            let home = host(group.home), home.isInUse(group.volumes)
        else { return }
        let lost: DomainMachine = number(below: 3) == 0 ? living[number(below: living.count)] : home
        guard let viewer = living.first(where: { $0 !== lost && !$0.isEarlier }),
            let status = viewer.view.status(of: lost.name)
        else { return }
        let forecast: HostLossForecast.ServiceOutcome? = HostLossForecast(
            losing: status, [group], viewer.view
        ).lines
            .first?.outcome
        let text: String = forecast.map { "\($0)" } ?? "no change"
        trace(viewer, "FORECAST for the loss of \(lost.name): \(text)")
        let forecastAt: Int = wallSeconds
        kill(lost, seconds: 1_000)
        run(seconds: DomainWorld.lossSeconds)
        count(.forecast)
        guard !holds(forecast, for: group, losing: lost, typingOn: viewer, since: forecastAt) else { return }
        fail(.forecastHolds, "the loss of \(lost.name) was to end as \(text)")
    }

    var isAtRest: Bool { processes.allSatisfy { $0.host.isLasting($0) } }

    private func holds(
        _ forecast: HostLossForecast.ServiceOutcome?, for group: VolumeGroup, losing lost: DomainMachine,
        typingOn viewer: DomainMachine, since forecastAt: Int
    ) -> Bool {
        var writer: DomainMachine? { hosts.first { $0.isUp && $0.isInUse(group.volumes) } }
        /// Whether the successor's data has all writes from before that age.
        func runs(on name: String, age: Int?) -> Bool {
            // Several copies may be in sync, and any of them will do.
            guard let writer, writer.name == name || scenario.sync.isEnabled && group.copies > 2 else {
                return false
            }
            return group.volumes.allSatisfy { volume in
                let kept: Set<Int> = WriteLog(in: writer.directory(of: volume)).map(Set.init) ?? []
                return WriteLog(in: lost.directory(of: volume))?.allSatisfy {
                    kept.contains($0) || ledger.writes[$0].time >= forecastAt - (age ?? 0) - 1
                } ?? true
            }
        }
        func giveUp() {
            // A lease needs a majority of the voters that aren't off.
            for other in [lost] + hosts.filter({ !$0.isUp && $0 !== lost }) {
                finish(declareOff(other.name, confirms: true, on: viewer))
            }
            run(seconds: DomainWorld.lossSeconds)
        }
        switch forecast {
        case nil: return writer?.name == group.home
        case .takesOver(let name, let age)?: return runs(on: name, age: age)
        case .losesLease?: return writer == nil
        case .waitsForCommand(let name, let age)?:
            guard writer == nil else { return false }
            giveUp()
            return runs(on: name, age: age)
        case .waitsForConsent?:
            // Giving up the silent host with the newer copy too would be that consent.
            finish(declareOff(lost.name, confirms: true, on: viewer))
            run(seconds: DomainWorld.lossSeconds)
            return writer == nil
        default:
            giveUp()
            return writer == nil
        }
    }
}
