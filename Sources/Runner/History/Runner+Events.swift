// The runner's own actions, as entries of the history: starts, ends, moves and orders.

import Glibc
import Identity
import Placement
import Primitives
import SystemIO
import Workloads

extension Runner {
    func record(
        _ kind: HistoryEntry.Kind, _ slot: Slot, _ text: String, output: String = "",
        details: [String: String] = [:], at time: WallTime = WallTime.current(), count: UInt64 = 1
    ) {
        var entry = HistoryEntry(kind, "\(slot.workload)", text, output: output, details: details, at: time)
        // Predecessors and further scheduled runs have numbers that mean nothing to people.
        entry.instance = UInt64(slot.number) < Limits.instancesMaximum ? slot.number : 0
        entry.count = count
        history.files.add(entry)
    }

    func record(_ kind: HistoryEntry.Kind, _ text: String, details: [String: String] = [:]) {
        history.files.add(HistoryEntry(kind, "", text, details: details, at: WallTime.current()))
    }

    /// Call this before the supervisor hears of the start.
    func recordStart(of entry: InstanceSupervisor.Kept) {
        guard !entry.slot.workload.isMeshOwn else { return }
        let text =
            entry.spec.schedule.isSet && !entry.runsAgain
            ? "started by its schedule" : entry.failures > 0 ? "started again" : "started"
        let image = entry.spec.imageNames.first.map { "\($0)" }
        record(.start, entry.slot, text, details: image.map { ["image": $0] } ?? [:])
    }

    /// Call this before the supervisor hears of the end.
    ///
    /// - Parameter said: its last line of output.
    func recordEnd(_ end: ProcessEnd, of slot: Slot, said: String = "") {
        guard let entry = supervisor.kept[slot] else { return }
        // Refused calls came before the end, and may be its cause.
        recordRefusedCalls()
        let reason = entry.phase.process.flatMap { history.reasons.removeValue(forKey: $0) }
        var details = end.details
        if entry.phase.isEnding, entry.endsUnhealthy == nil, end != .expired {
            guard !slot.workload.isMeshOwn else { return }
            details["reason"] = "asked"
            let why =
                reason
                ?? (handsOverUntil != nil
                    ? "the host shuts down"
                    : entry.isPredecessor ? "its next version has taken over" : "an order says so")
            return record(.end, slot, "ended with \(end.summary), since \(why)", details: details)
        }
        var (text, output) = (end.sentence, end.isClean ? "" : said)
        if case .notStarted(let why) = end { output = why }
        if case .exceeded = end { output = "" }
        if let answer = entry.endsUnhealthy {
            text = "ended as unhealthy"
            output = answer
            details["reason"] = "unhealthy"
        }
        record(.end, slot, text, output: output, details: details)
        // mesh's own workloads end now and then, as when their host joins a domain.
        guard !slot.workload.isMeshOwn || entry.failures >= Limits.failuresBeforeMove else { return }
        troubles.services.ended(entry, end, text, at: MonotonicTime.current())
    }

    /// An instance that the former runner had started is gone.
    func recordLoss(of slot: Slot) {
        let name = "\(slot.workload)"
        let kinds = [HistoryEntry.Kind.start.rawValue, HistoryEntry.Kind.end.rawValue]
        let last = history.files.journal.last {
            $0.name == name && $0.instance == slot.number && kinds.contains($0.kind)
        }
        guard last?.kind == kinds[0] else { return }
        let text = history.hasBooted ? "ended when the host went down" : "ended while no runner was there"
        record(.end, slot, text, details: ["reason": history.hasBooted ? "reboot" : "unknown"])
    }

    /// Tells the entry for an instance's end why it was asked to end.
    func explainEnd(of entry: InstanceSupervisor.Kept?, _ reason: String) {
        guard let entry, case .running(let process, _) = entry.phase else { return }
        history.reasons[process] = reason
    }

    /// A slot comes to this host.
    func recordArrival(of slot: Slot, _ placing: Placing, at now: MonotonicTime) {
        let placer = placing.placer
        let holders = placer.others.filter { $0.assignments[slot] != nil }
        guard !slot.workload.isMeshOwn, placer.specs[slot.workload]?.placement.count != .eachHost,
            placing.works[slot.workload]?.home.isEmpty == true,
            let former = holders.max(by: {
                $0.assignments[slot]?.epoch ?? 0 < $1.assignments[slot]?.epoch ?? 0
            })
        else { return }
        let why =
            if !placer.isAlive(former.host, at: now) {
                ", which doesn't answer"
            } else if former.duty == .drained {
                ", which is drained or shuts down"
            } else if former.refusals[slot.workload] != nil {
                ", where it fails"
            } else if let pressure = former.details.pressure {
                pressure.cause == .disk ? ", whose disk is nearly full" : ", which is short of memory"
            } else if former.assignments[slot]?.version != placing.works[slot.workload]?.version {
                ", for its next version"
            } else {
                ""
            }
        record(
            .move, slot, "moved here from \(former.host)\(why)",
            details: ["from": former.host, "to": placing.host])
    }

    /// Has a placer accept an order from `mesh`, and records the change or the refusal.
    func acceptRecording(_ bytes: [UInt8], _ placing: Placing) throws(RunnerFailure) -> PlacementOrder {
        let given = PlacementOrder(accepted: bytes)
        var key = given?.key ?? ""
        if placing.scope == .host, case .host? = given?.subject { key = PlacementOrder.key(ofHost: "") }
        // The domain takes this host's own orders over.
        let former = (placing.orders[key] ?? (placing.scope == .domain ? own.orders[key] : nil))?.order
        let author = OrderAuthor(at: history.client)
        do {
            let order = try placing.accept(bytes, at: MonotonicTime.current())
            if let entry = HistoryEntry(
                order, after: former, by: author.user, with: author.command, at: WallTime.current()),
                !entry.name.hasPrefix("mesh/")
            {
                history.files.add(entry)
            }
            return order
        } catch {
            recordRefusal(of: bytes, error)
            throw error
        }
    }

    func recordRefusal(of order: [UInt8], _ failure: RunnerFailure) {
        guard let name = PlacementOrder(accepted: order)?.spec?.workload else { return }
        let user: String = OrderAuthor(at: history.client).user
        record(.refusal, Slot(name), "an order by \(user) was refused: \(failure.what)")
    }
}

extension WorkloadName {
    var isMeshOwn: Bool { IdentityPattern.meshOwn.matches(self) }
}

extension ProcessEnd {
    /// Without the program's output.
    fileprivate var summary: String {
        if case .exited(let code, _) = self { "exit code \(code)" } else { text }
    }

    fileprivate var sentence: String {
        switch self {
        case .expired: "was ended at its deadline"
        case .exited, .killed, .lost: "ended with \(summary)"
        case .unseen: "ended for an unknown reason, since another runner had started it"
        case .notStarted: "couldn't be started"
        case .unhealthy: "ended as unhealthy"
        case .exceeded(let what): "was killed, since it \(what)"
        }
    }

    fileprivate var details: [String: String] {
        switch self {
        case .exited(let code, _): ["reason": code == 0 ? "done" : "error", "exit_code": "\(code)"]
        case .killed(let signal): ["reason": "signal", "signal": "\(signal)"]
        case .unseen, .lost: ["reason": "unknown"]
        case .expired: ["reason": "deadline"]
        case .notStarted: ["reason": "not-started"]
        case .unhealthy: ["reason": "unhealthy"]
        case .exceeded: ["reason": "memory"]
        }
    }
}
