// A host of a CrowdWorld: the product's placer over the product's replica, with a queue before the replica. Follows `PlacementContext`.

import Identity
import Placement
import Primitives
import ReplicatedState
import Workloads

final class CrowdHost {
    /// Work for the replica.
    enum Input {
        case message([UInt8], from: InstanceID)
        case request([String])
    }

    let name: String
    let replica: SimulatedReplica
    private(set) var placer: HostPlacer
    private(set) var launches: [Slot: HostPlacer.LocalInstance] = [:]
    private(set) var starts = 0
    /// The last status of each host that the placer has, by its number.
    private var taken: [String: String] = [:]
    var queue: ArraySlice<Input> = []
    /// The processor time that the replica may still use, in microseconds.
    var credit = 0
    private let isGuarded: Bool
    private let writer: ClientID
    private let listener: ClientID
    private var shown: HostStatus?
    private var showsAt = MonotonicTime(nanoseconds: 0)
    private var isOutdated = true

    /// - Parameter isGuarded: false for the rules of 0.2.0, as far as they can be set.
    init(_ number: Int, isGuarded: Bool) {
        name = "h\(number)"
        self.isGuarded = isGuarded
        placer = HostPlacer(host: name, begun: 1)
        replica = SimulatedReplica(UInt8(number + 1), group: StateGroupID([UInt8](repeating: 7, count: 16))!)
        replica.absentLogBytesMaximum = 0
        replica.change {
            if isGuarded { $0.enablePublishedMessageRouting() } else { $0.gossip.fewPeers = .max }
        }
        replica.settle()
        (writer, listener) = (replica.connect(), replica.connect())
        replica.send("CONFIG", "SET", "notify-keyspace-events", "E$", from: writer)
        replica.send("SUBSCRIBE", "beat", "__keyevent@0__:set", from: listener)
    }

    func take(_ spec: SchedulingSpec) {
        placer.updateSpec(spec)
        isOutdated = true
    }

    // MARK: The runner, which is never late

    func decide(_ wire: CrowdWire, at now: MonotonicTime) {
        placer.resetLivenessTimersAfterSuspend(at: now)
        if let beat = placer.makeHeartbeatIfDue(at: now) {
            if isGuarded {
                queue.append(
                    .request(["PUBLISH", "route", ([name] + (beat.recipients ?? [])).joined(separator: " ")]))
            } else {
                placer.handleHeartbeat(name, beat: beat.number, at: now)
            }
            queue.append(.request(["PUBLISH", "beat", wire.text(for: (name, beat))]))
        }
        if isOutdated || placer.nextDeadline.map({ $0 <= now }) == true {
            isOutdated = false
            var facts = HostPlacer.LocalHostState()
            (facts.capacity.memory, facts.capacity.processors) = (64 << 30, 64_000)
            for order in placer.decidePlacement(localInstances: launches, localState: facts, at: now) {
                carryOut(order)
            }
        }
        guard shown != placer.hostStatus, showsAt <= now || !isGuarded else { return }
        (shown, showsAt) = (placer.hostStatus, now + placer.minimumStatusInterval)
        queue.append(.request(["SET", name, wire.text(for: placer.hostStatus)]))
    }

    private func carryOut(_ order: HostPlacer.RunnerInstruction) {
        isOutdated = true
        switch order {
        case .start(let slot, let epoch, let version):
            launches[slot] = HostPlacer.LocalInstance(epoch: epoch, version: version, standing: .ready)
            starts += 1
        case .end(let slot, _): launches[slot] = nil
        }
    }

    // MARK: The replica

    func handle(_ input: Input, _ wire: CrowdWire, at now: MonotonicTime) {
        switch input {
        case .message(let bytes, let sender): replica.receive(bytes, from: sender)
        case .request(let words): replica.send(SimulatedReplica.request(words), from: writer)
        }
        replica.settle()
        _ = replica.takeReplyBytes(writer)
        // A message has its channel two lines after its kind, and its text two lines later.
        let lines: [String] = CrowdHost.lines(replica.takeReplyBytes(listener))
        for index in lines.indices where lines[index] == "message" {
            if lines[index + 2] != "beat" {
                read(lines[index + 4], wire, at: now)
            } else if case (let host, let beat) = wire.heartbeat(lines[index + 4]), isGuarded || host != name
            {
                let isBack = placer.handleHeartbeat(
                    host, beat: beat.number, requests: isGuarded ? beat.requests : nil, at: now)
                isOutdated = isOutdated || isBack
            }
        }
    }

    private func read(_ key: String, _ wire: CrowdWire, at now: MonotonicTime) {
        replica.send("GET", key, from: writer)
        replica.settle()
        guard key != name, let text = CrowdHost.lines(replica.takeReplyBytes(writer)).last,
            taken.updateValue(text, forKey: key) != text
        else { return }
        placer.recordHostStatus(wire.status(text), at: now)
        isOutdated = true
    }

    private static func lines(_ bytes: [UInt8]) -> [String] {
        bytes.split { $0 == 13 || $0 == 10 }.map { String(decoding: $0, as: UTF8.self) }
    }
}

/// Stands texts of the usual sizes in for heartbeats and statuses, which spares the simulator their encoding.
final class CrowdWire {
    private var heartbeats: [(host: String, beat: Heartbeat)] = []
    private var statuses: [HostStatus] = []

    func text(for heartbeat: (host: String, beat: Heartbeat)) -> String {
        heartbeats.append(heartbeat)
        return String(repeating: "0", count: 60) + String(heartbeats.count - 1)
    }

    func text(for status: HostStatus) -> String {
        statuses.append(status)
        return String(repeating: "0", count: 400) + String(statuses.count - 1)
    }

    func heartbeat(_ text: String) -> (host: String, beat: Heartbeat) { heartbeats[Int(text)!] }
    func status(_ text: String) -> HostStatus { statuses[Int(text)!] }
}
