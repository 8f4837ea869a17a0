// How far a workload has come towards its order, and what holds it up. `mesh apply` waits by it, and `mesh ps` explains.

import Identity
import Primitives
import Workloads

/// The reason why an instance isn't started or changed yet.
package enum WaitReason: Hashable, Sendable {
    /// The state of a needed workload.
    package enum Needed: Hashable, Sendable {
        /// No order names it.
        case unknown
        case stopped
        /// The needed workload in turn needs the waiting one.
        case circular
        case waits(isStuck: Bool)
        /// No living host has it, or can take it.
        case lost
        /// Nil before a host has it.
        case instance(PlacedInstance?, isStuck: Bool)
    }

    case need(Need, Needed)
    /// An instance of the new version has yet to show that it works.
    case trial(PlacedInstance, hasFailed: Bool)
    case budget(BudgetWait)

    /// Whether the wait won't end by itself, as far as can be seen now.
    package var isStuck: Bool {
        switch self {
        case .need(_, .waits(let isStuck)), .need(_, .instance(_, let isStuck)), .trial(_, let isStuck):
            isStuck
        case .need: true
        case .budget: false
        }
    }
}

package struct Progress: Sendable {
    package enum State: Hashable, Sendable {
        case done
        case underWay
        /// An instance of the newest version has ended, or is unhealthy.
        case failed(PlacedInstance)
        /// No host will run the rest, for the reasons in their answers.
        case refused
    }

    package var state = State.underWay
    package var wanted = 0
    /// Instances that run by the newest version, or have completed.
    package var running: [PlacedInstance] = []
    /// Instances that serve on by a former version.
    package var former: [PlacedInstance] = []
    package var waitReason: WaitReason?
}

extension HostPlacer {
    /// A domain gives a program several tries, on several hosts, and counts it once it is ready. For a host's own orders a
    /// program counts once it runs, and its first end is a failure.
    ///
    /// - Parameters:
    ///   - isChange: one instance has to have shown that the version works.
    ///   - awaitsHealth: a host's own program counts only once it is ready, too.
    package func progress(
        of name: WorkloadName, in scope: OrderScope, isChange: Bool = false, awaitsHealth: Bool = false
    ) -> Progress {
        var progress = Progress()
        guard let spec = specs[name] else { return progress }
        let all = lastingInstances(of: spec)
        let newest = all.filter { $0.claim.version == spec.version }
        progress.wanted = spec.isForEachHost ? max(1, all.count) : Int(spec.count)
        progress.running = newest.filter { instance in
            instance.claim.signs.contains(.settled)
                && (scope == .host && !awaitsHealth || instance.claim.isServing)
        }
        progress.former = all.filter { $0.claim.version != spec.version && $0.claim.standing != .starting }
        if Set(progress.running.map(\.slot)).count >= Int(spec.count),
            progress.running.count >= progress.wanted,
            !isChange || progress.running.isEmpty || hasProved(name)
        {
            progress.state = .done
            return progress
        }
        progress.waitReason = waitReason(of: name, in: scope)
        if let failed = newest.first(where: { hasFailed($0, in: scope) }) {
            progress.state = .failed(failed)
        } else if isRefused(name, isClaimed: all.count >= progress.wanted) {
            progress.state = .refused
        }
        return progress
    }

    package func newestInstances(of name: WorkloadName) -> [PlacedInstance] {
        guard let spec = specs[name] else { return [] }
        return lastingInstances(of: spec).filter { $0.claim.version == spec.version }
    }

    /// Whether an instance has shown that the newest version works.
    package func hasProved(_ name: WorkloadName) -> Bool {
        guard let spec = specs[name] else { return false }
        return instances(of: spec).contains { $0.claim.version == spec.version && $0.claim.isProved }
    }

    /// False once the workload's program has been seen to fail; nil while an instance is too young to tell.
    package func lasts(_ name: WorkloadName, in scope: OrderScope) -> Bool? {
        let progress: Progress = progress(of: name, in: scope)
        guard let spec = specs[name], !hasProved(name), progress.former.isEmpty, progress.waitReason == nil
        else { return true }
        let answers: [HostAnswer] = answers(to: name)
        if instances(of: spec).contains(where: { !$0.claim.signs.isDisjoint(with: [.ended, .unhealthy]) })
            || answers.contains(where: { ($0.refusal?.kind ?? .obstacle) != .obstacle })
        {
            return false
        }
        return progress.running.isEmpty && !answers.contains(where: \.isStarting) ? true : nil
    }

    /// Nil where nothing of the workload waits.
    package func waitReason(of name: WorkloadName, in scope: OrderScope) -> WaitReason? {
        guard let spec = specs[name], spec.isWanted else { return nil }
        if let need = needWaitReason(of: spec, in: scope, before: []) { return need }
        let all = instances(of: spec)
        let former = all.filter { $0.claim.version != spec.version }
        guard !former.isEmpty else { return nil }
        if let tried = all.first(where: { $0.claim.version == spec.version && !$0.claim.isProved }) {
            return .trial(tried, hasFailed: hasFailed(tried, in: scope))
        }
        return former.lazy.compactMap { budgetWait(of: $0.slot, on: $0.host) }.first.map { .budget($0) }
    }

    /// The workload's slots that no host has.
    package func unassigned(of name: WorkloadName) -> [Slot] {
        guard let spec = specs[name] else { return [] }
        return (0..<(spec.isForEachHost ? 1 : spec.count)).map { Slot(name, $0) }.filter { slot in
            hostStatus.assignments[slot] == nil && holders(of: slot).isEmpty
        }
    }

    /// The workload's instances, except those that are to go to another host.
    private func lastingInstances(of spec: PlacedSpec) -> [PlacedInstance] {
        guard spec.isWanted else { return [] }
        let hasOpenHost = livingHosts.contains { $0.duty == .open }
        let hosts = livingHosts.filter { host in
            (host.duty != .drained || !hasOpenHost || spec.hasData(on: host))
                && spec.placement.conditions.allSatisfy(host.meets)
        }.map(\.host)
        return instances(of: spec).filter {
            hosts.contains($0.host) || $0.claim.isOver || $0.claim.signs.contains(.once)
        }
    }

    private func hasFailed(_ instance: PlacedInstance, in scope: OrderScope) -> Bool {
        instance.claim.signs.contains(.unhealthy) || scope == .host && instance.claim.signs.contains(.ended)
    }

    func isRefused(_ name: WorkloadName, isClaimed: Bool) -> Bool {
        let answers = answers(to: name)
        let isTried = answers.contains(where: \.isStarting)
        func has(_ kind: HostStatus.Refusal.Kind) -> Bool { answers.contains { $0.refusal?.kind == kind } }
        // An instance goes on by a former version, since its host lacks something for this one.
        let stale =
            specs[name].map { spec in instances(of: spec).filter { $0.claim.version != spec.version } } ?? []
        let isUnprepared = answers.contains { answer in
            answer.refusal?.kind == .obstacle
                && stale.contains { $0.host == answer.host && $0.claim.standing != .leaving }
        }
        if isClaimed {
            return has(.failing) || !isTried && (has(.failed) || isUnprepared)
        }
        return !isTried && !answers.contains(where: \.isCandidate)
    }

    /// - Parameter before: the workloads that wait for this one.
    private func needWaitReason(of spec: PlacedSpec, in scope: OrderScope, before: Set<WorkloadName>)
        -> WaitReason?
    {
        guard !spec.needs.isEmpty else { return nil }
        let all = instances(of: spec)
        let need: Need?
        if all.count < max(1, Int(spec.count)) {
            need = spec.needs.first { !isMetForFirstStart($0) }
        } else if all.contains(where: { $0.claim.version != spec.version }) {
            need = awaitedNeed(of: spec, byNewest: true)
        } else {
            need = all.allSatisfy { $0.claim.signs.contains(.started) } ? nil : awaitedNeed(of: spec)
        }
        return need.map { .need($0, state(of: $0, in: scope, before: before.union([spec.workload]))) }
    }

    package func state(of need: Need, in scope: OrderScope, before: Set<WorkloadName> = [])
        -> WaitReason.Needed
    {
        guard let needed = specs[need.workload], !needed.isRemoved else { return .unknown }
        guard !before.contains(need.workload) else { return .circular }
        guard needed.isWanted else { return .stopped }
        if let other = needWaitReason(of: needed, in: scope, before: before) {
            return .waits(isStuck: other.isStuck)
        }
        if isLost(need.workload) { return .lost }
        guard let instance = instances(of: needed).first(where: { $0.claim.version == needed.version }) else {
            return .instance(nil, isStuck: false)
        }
        let isOver = instance.claim.standing == .completed || isRefused(need.workload, isClaimed: true)
        // A check says nothing of a program that is needed to complete.
        let isIll =
            hasFailed(instance, in: scope)
            && (need.condition == .healthy || instance.claim.signs.contains(.ended))
        return .instance(instance, isStuck: isOver || isIll)
    }
}
