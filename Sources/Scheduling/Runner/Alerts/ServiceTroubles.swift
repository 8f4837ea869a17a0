// The workloads of this host that end again and again, have failed, or are unhealthy. Pure.
//
// Theory of operation
//
//   A trouble begins with an end that nobody asked for, or a failed check. It is over once all instances have been well for a
//   while: twice as long as the last run, where that was short or not the first to fail. So a crash loop is one trouble.

import Identity
import Orders
import Placement
import Primitives
import Workloads

struct ServiceTroubles {
    private struct Watch {
        var kind: Trouble.Kind
        var text: String
        /// How long the workload has to be well before its trouble ends.
        var calm = Limits.calmDuration
        /// The version that has failed; another one needs no longer than usual.
        var version: UInt64?
        var wellSince: MonotonicTime?
    }

    private var watches: [WorkloadName: Watch] = [:]
    /// When each workload ended last, within the last hour.
    private var ends: [WorkloadName: MonotonicTime] = [:]

    /// - Parameter known: the troubles that the former runner had found. They last until the workloads have proved to be well.
    init(_ known: [Trouble] = []) {
        for trouble in known where trouble.kind.isOfService {
            if let name = trouble.workload { watches[name] = Watch(kind: trouble.kind, text: trouble.text) }
        }
    }

    func troubles(on host: String) -> [Trouble] {
        watches.sorted { $0.key < $1.key }.map { Trouble($1.kind, "\($0)", on: host, $1.text) }
    }

    /// An instance has ended by itself, or as unhealthy.
    ///
    /// - Parameters:
    ///   - entry: as it was before.
    ///   - how: without its output.
    mutating func ended(
        _ entry: InstanceSupervisor.Kept, _ end: ProcessEnd, _ how: String, at now: MonotonicTime
    ) {
        let isClean = end.isClean && entry.endsUnhealthy == nil
        let restart = entry.spec.restart
        let startsAgain =
            restart == .always && !entry.spec.schedule.isSet
            || restart == .onFailure && !isClean && entry.mayRetry(after: end, at: now)
        guard startsAgain || !isClean && end != .unseen else { return }
        var ran = MonotonicTime.Duration.seconds(0)
        if case .running(_, let since) = entry.phase { ran = now - since }
        begin(
            entry.endsUnhealthy != nil ? .unhealthy : startsAgain ? .restarting : .failed, entry, how, ran,
            at: now)
    }

    /// Notes that one of an instance's several programs has ended, and is started again.
    mutating func programEnded(_ entry: InstanceSupervisor.Kept, _ how: String, at now: MonotonicTime) {
        begin(.restarting, entry, how, ends[entry.slot.workload].map { now - $0 } ?? .seconds(0), at: now)
        // The pauses between the program's restarts grow, while its launch keeps running.
        if let calm = watches[entry.slot.workload]?.calm {
            watches[entry.slot.workload]?.calm = calm + calm / 2
        }
    }

    private mutating func begin(
        _ kind: Trouble.Kind, _ entry: InstanceSupervisor.Kept, _ how: String, _ ran: MonotonicTime.Duration,
        at now: MonotonicTime
    ) {
        let name = entry.slot.workload
        ends = ends.filter { now - $0.value < .seconds(3_600) }
        let isRelapse = ends.updateValue(now, forKey: name) != nil
        var watch = Watch(kind: kind, text: how, version: entry.placement.version)
        if kind == .restarting, isRelapse || ran < .seconds(12) {
            watch.calm = min(max(Limits.calmDuration, ran * 2), Limits.calmMaximum)
        }
        watches[name] = watch
    }

    mutating func review(_ supervisor: InstanceSupervisor, at now: MonotonicTime) {
        var (ill, versions): (Set<WorkloadName>, [WorkloadName: UInt64]) = ([], [:])
        for entry in supervisor.kept.values where entry.isWanted && !entry.isPredecessor {
            let name = entry.slot.workload
            let health = entry.standing?.state
            if health == .unhealthy, watches[name] == nil, !name.isMeshOwn {
                watches[name] = Watch(
                    kind: .unhealthy, text: "fails its health check", calm: Limits.calmDuration / 2)
            }
            guard watches[name] != nil else { continue }
            versions[name] = entry.placement.version
            if entry.isIll || health == .unhealthy || health == .starting { ill.insert(name) }
        }
        for (name, var watch) in watches {
            watch.wellSince = ill.contains(name) ? nil : watch.wellSince ?? now
            let calm = versions[name] == watch.version ? watch.calm : min(watch.calm, Limits.calmDuration)
            watches[name] = watch.wellSince.map { now - $0 >= calm } == true ? nil : watch
        }
    }
}

extension InstanceSupervisor.Kept {
    /// Whether the instance waits for its next try, or its last run has failed and no later one has succeeded.
    fileprivate var isIll: Bool {
        let hasFailed = lastEnd?.isClean == false
        guard case .idle(let due) = phase else { return spec.schedule.isSet && hasFailed }
        return due == nil ? hasFailed : failures > 0
    }
}

extension Limits {
    /// A workload has to be well for so long before its trouble is over, at least and at most.
    static let calmDuration = MonotonicTime.Duration.seconds(6)
    static let calmMaximum = MonotonicTime.Duration.seconds(1_200)
}
