// After the healing a host is lost, and the outcome has to be the one that was forecast.

import AgentLogic
import Placement
import Workloads

extension DomainWorld {
    private static let lossSeconds = 20

    func tryForecast() {
        // Three of four domains are first made less fit for a loss.
        let weakened: DomainMachine = hosts[number(below: hosts.count)]
        let isHome: Bool = hosts[0].memory.groups.first?.home == weakened.name
        switch number(below: 8) {
        case 0, 1: try? send(.host(weakened.name, duty: "cordoned", labels: [:]), from: hosts[0])
        case 2..<6 where !isHome: kill(weakened, seconds: 1_000)
        default: break
        }
        run(seconds: 12)
        // A drain's move may still be under way, and a forecast holds for a domain at rest.
        for _ in 0..<90 where hasProcedures { run(seconds: 1) }
        let living: [DomainMachine] = hosts.filter(\.isUp)
        guard outcome.violation == nil, let group = living[0].memory.groups.first,
            let home = host(group.home),
            home.isInUse(volumes)
        else { return }
        let lost: DomainMachine = number(below: 3) == 0 ? living[number(below: living.count)] : home
        guard let viewer = living.first(where: { $0 !== lost && !$0.isEarlier }),
            let status = view(of: viewer).status(of: lost.name)
        else { return }
        let forecast: LossForecast.Outcome? = LossForecast(losing: status, [group], view(of: viewer)).lines
            .first?.outcome
        trace(viewer, "FORECAST for the loss of \(lost.name): \(forecast.map { "\($0)" } ?? "nothing")")
        let forecastAt: Int = wallSeconds
        kill(lost, seconds: 1_000)
        run(seconds: DomainWorld.lossSeconds)
        outcome.counts[.forecast, default: 0] += 1
        if !holds(forecast, losing: lost, home: home, typingOn: viewer, since: forecastAt) {
            fail(
                .forecastHolds, "the loss of \(lost.name) was to end as \(forecast.map { "\($0)" } ?? "none")"
            )
        }
    }

    private var writer: DomainMachine? { hosts.first { $0.isUp && $0.isInUse(volumes) } }

    private func holds(
        _ forecast: LossForecast.Outcome?, losing lost: DomainMachine, home: DomainMachine,
        typingOn viewer: DomainMachine, since forecastAt: Int
    ) -> Bool {
        /// Whether the successor's data has all writes from before that age.
        func runs(on name: String, age: Int?) -> Bool {
            guard let writer, writer.name == name else { return false }
            return volumes.allSatisfy { volume in
                let kept = Set(writer.data.directories[volume]?.writes ?? [])
                return (lost.data.directories[volume]?.writes ?? []).allSatisfy {
                    kept.contains($0) || ledger.writes[$0].time >= forecastAt - (age ?? 0) - 1
                }
            }
        }
        func giveUp() {
            try? declareOff(lost.name, insists: false, confirms: true, from: viewer)
            // A lease needs a majority of the voters that aren't off.
            for other in hosts where !other.isUp && other !== lost {
                try? declareOff(other.name, insists: false, confirms: true, from: viewer)
            }
            run(seconds: DomainWorld.lossSeconds)
        }
        switch forecast {
        case nil: return writer === home
        case .takesOver(let name, let age)?: return runs(on: name, age: age)
        case .losesLease?: return writer == nil
        case .waitsForCommand(let name, let age)?:
            guard writer == nil else { return false }
            giveUp()
            return runs(on: name, age: age)
        default:
            giveUp()
            return writer == nil
        }
    }
}
