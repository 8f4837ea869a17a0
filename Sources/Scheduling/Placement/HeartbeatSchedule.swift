// Failure detection: which hosts receive this host's heartbeats, and which hosts this host monitors. No I/O.
//
// Theory of operation
//
//   With up to five hosts, all monitor each other. More hosts form a ring, sorted by the hashes of their names, and each host
//   monitors two neighbours on either side. When a neighbour's heartbeat is overdue:
//
//     1. The monitoring host sends its next heartbeat to all hosts, and lists the neighbour as missed.
//     2. Every host then waits for a heartbeat from the missed host.
//     3. If the missed host finds its own name in the list, it sends a heartbeat to all hosts.
//
//   A host marks a peer dead only after the host's own probe fails. A heartbeat lists the hosts that its sender is waiting for,
//   and the listed hosts respond regardless of their own view of the ring. Periodically one further host is probed in rotation,
//   which compensates for lost reports. Hosts of earlier releases send to all hosts, and receive every heartbeat.
//
//   A host's own heartbeats may be sent late, or be slow to come back from its local state replica. That host then extends its
//   timeouts, and asks the other hosts to do the same. This follows Dadgar, Phillips and Currey: Lifeguard (2018).

import Identity
import Primitives
import Workloads

/// The part of a heartbeat that requests heartbeats from other hosts.
package struct HeartbeatProbeRequests: Hashable, Sendable {
    /// The hosts that must respond with a heartbeat, or nil for all hosts.
    package var asked: [String]?
    /// The hosts whose heartbeats the sender of this message hasn't received in time.
    package var missed: [String] = []
    /// The timeout multiplier that the sender requests because it is running late.
    package var slowdown: UInt64 = 1

    package var item: CBOR { .array([asked.map(CBOR.texts) ?? .null, .texts(missed), .unsigned(slowdown)]) }
}

extension HeartbeatProbeRequests {
    package init?(_ item: CBOR) {
        guard let parts = item.asArray, parts.count >= 3, let missed = parts[1].asArray,
            let slowdown = parts[2].asUnsigned
        else { return nil }
        self.init(
            asked: parts[0].asArray?.compactMap(\.asText), missed: missed.compactMap(\.asText),
            slowdown: slowdown)
    }
}

package struct Heartbeat: Sendable {
    package let number: UInt64
    /// The hosts to send the heartbeat to, or nil for all hosts.
    package let recipients: [String]?
    package let requests: HeartbeatProbeRequests
}

struct HeartbeatSchedule: Sendable {
    var number: UInt64
    /// When the next heartbeat is due, or nil before the first one.
    var dueAt: MonotonicTime?
    var sentAt = MonotonicTime(nanoseconds: 0)
    /// The number of heartbeats that must still go to all hosts, and the earliest time for the next of these heartbeats.
    var broadcastsLeft = 0
    var broadcastsAt = MonotonicTime(nanoseconds: 0)
    /// The number of heartbeats still owed to each host that has requested them.
    var owed: [String: Int] = [:]
    /// The hosts with overdue heartbeats that have already been reported to all hosts, by this host or another.
    var reported: Set<String> = []
    /// This host's oldest heartbeat that was written to the local replica of the hosts' shared state, but hasn't been read back yet.
    var unreturned: (number: UInt64, sentAt: MonotonicTime)?
    var wasLate = false
    var punctualBeats = 0
}

extension HostPlacer {
    /// The time at which `makeHeartbeatIfDue` must be called next.
    package var nextHeartbeatTime: MonotonicTime {
        let overdueAt: MonotonicTime? = knowledge.reportableHosts.filter { !watch.reported.contains($0) }
            .compactMap(knowledge.heartbeatOverdueTime).min()
        return min(
            watch.dueAt ?? watch.sentAt,
            overdueAt.map { max($0, earliestHeartbeatTime) } ?? watch.dueAt ?? watch.sentAt)
    }

    private var earliestHeartbeatTime: MonotonicTime {
        watch.sentAt + Limits.heartbeatSlack * knowledge.slowdown
    }

    /// Schedules the next two heartbeats to go to all hosts, and brings the first one forward.
    package mutating func scheduleHeartbeatBroadcast(at now: MonotonicTime) {
        watch.broadcastsLeft = 2
        scheduleEarliestAllowedHeartbeat(at: now)
    }

    private mutating func scheduleEarliestAllowedHeartbeat(at now: MonotonicTime) {
        watch.dueAt = watch.dueAt.map { min($0, max(now, earliestHeartbeatTime)) }
    }

    /// Returns this host's next heartbeat, or nil if none is due.
    package mutating func makeHeartbeatIfDue(at now: MonotonicTime) -> Heartbeat? {
        guard nextHeartbeatTime <= now else { return nil }
        updateTimeoutMultiplier(at: now)
        watch.number += 1
        (watch.sentAt, watch.dueAt) = (now, now + Limits.heartbeatInterval)
        watch.unreturned = watch.unreturned ?? (watch.number, now)
        let owed: [String] = Array(watch.owed.keys)
        watch.owed = watch.owed.mapValues { $0 - 1 }.filter { $0.value > 0 }
        guard
            let asked = knowledge.updateNeighboursAndSelectProbes(
                localHost: hostStatus.host, turn: watch.number, at: now)
        else {
            watch.broadcastsLeft = 0
            return Heartbeat(
                number: watch.number, recipients: nil,
                requests: HeartbeatProbeRequests(slowdown: knowledge.slowdown))
        }
        let overdue = Set(knowledge.reportableHosts.filter { knowledge.isHeartbeatOverdue($0, at: now) })
        if !overdue.isSubset(of: watch.reported) { watch.broadcastsLeft = max(watch.broadcastsLeft, 1) }
        watch.reported = overdue.union(watch.reported.filter(knowledge.reportableHosts.contains))
        let isMost: Bool = asked.count > max(Limits.askedHostsMaximum, knowledge.hosts.count / 2)
        let requests = HeartbeatProbeRequests(
            asked: isMost ? nil : asked.sorted(), missed: overdue.sorted(), slowdown: knowledge.slowdown)
        if watch.broadcastsLeft > 0, watch.broadcastsAt <= now {
            watch.broadcastsLeft -= 1
            watch.broadcastsAt = now + Limits.heartbeatInterval / 2 * knowledge.slowdown
            return Heartbeat(number: watch.number, recipients: nil, requests: requests)
        }
        // Include this host's own name in the recipients, so that a cloned machine with the same name receives the heartbeat.
        let recipients: Set<String> = asked.union(owed + autoscalingCoordinators + [hostStatus.host]).union(
            knowledge.earlier)
        return Heartbeat(number: watch.number, recipients: recipients.sorted(), requests: requests)
    }

    /// The hosts that decide how many instances this host's autoscaled workloads get. Those hosts need this host's resource usage
    /// reports.
    private var autoscalingCoordinators: [String] {
        Set(usages.keys.map { Slot($0.workload) }).compactMap { slot in
            knowledge.living.min {
                HostRanking.rendezvousHash(ofHost: $0, for: slot)
                    < HostRanking.rendezvousHash(ofHost: $1, for: slot)
            }
        }
    }

    /// Handles the requests in another host's heartbeat.
    mutating func handleHeartbeatRequests(
        _ requests: HeartbeatProbeRequests, of host: String, at now: MonotonicTime
    ) {
        let own: String = hostStatus.host
        watch.reported.remove(host)
        knowledge.hosts[host]?.slowdown = min(requests.slowdown, Limits.statedSlowdownMaximum)
        // Send two heartbeats to a host that asks for one. With only one, that host could see a gap in heartbeats before its next
        // request is answered.
        if requests.asked?.contains(own) != false,
            watch.owed.count < knowledge.hosts.count + Limits.askedHostsMaximum
        {
            watch.owed[host] = 2
        }
        for name in requests.missed {
            if name == own {
                watch.broadcastsLeft = max(watch.broadcastsLeft, 1)
                scheduleEarliestAllowedHeartbeat(at: now)
            } else if knowledge.handleSilenceReport(about: name, at: now) {
                watch.reported.insert(name)
                scheduleEarliestAllowedHeartbeat(at: now)
            }
        }
    }

    /// Makes an almost due heartbeat due now. Hosts thus tend to align their heartbeats, so that a host wakes less often to
    /// handle them.
    mutating func expediteHeartbeatIfNearlyDue(at now: MonotonicTime) {
        if let due = watch.dueAt, now < due, due <= now + Limits.heartbeatSlack { watch.dueAt = now }
    }

    // MARK: Compensating for this host's own delays

    /// Handles this host's own heartbeat when it is read back from the local replica of the hosts' shared state, and notes
    /// whether the round trip was slow.
    mutating func handleOwnHeartbeat(beat: UInt64, at now: MonotonicTime) {
        guard let first = watch.unreturned, (first.number...watch.number).contains(beat) else { return }
        if now - first.sentAt >= Limits.latenessMinimum { watch.wasLate = true }
        watch.unreturned = beat == watch.number ? nil : (watch.number, watch.sentAt)
    }

    private mutating func updateTimeoutMultiplier(at now: MonotonicTime) {
        let times: [MonotonicTime] = [watch.dueAt, watch.unreturned?.sentAt].compactMap { $0 }
        let isLate: Bool = watch.wasLate || times.contains { now - $0 >= Limits.latenessMinimum }
        watch.wasLate = false
        watch.punctualBeats = isLate ? 0 : watch.punctualBeats + 1
        if isLate {
            knowledge.setHeartbeatTimeoutMultiplier(to: min(knowledge.slowdown + 1, Limits.slowdownMaximum))
        } else if watch.punctualBeats > Limits.punctualBeatsMinimum {
            knowledge.setHeartbeatTimeoutMultiplier(to: max(knowledge.slowdown - 1, 1))
        }
    }

    /// The minimum interval between this host's status updates. Each update is broadcast, so a large or slow domain batches changes.
    package var minimumStatusInterval: MonotonicTime.Duration {
        guard isLargeDomain else { return .seconds(0) }
        return min(
            Limits.statusPausePerHost * UInt64(knowledge.hosts.count) * knowledge.slowdown,
            Limits.statusPauseMaximum)
    }
}

extension Limits {
    package static let heartbeatInterval = MonotonicTime.Duration.seconds(1)
    /// How early a heartbeat may be sent, and the minimum interval between two.
    static let heartbeatSlack = MonotonicTime.Duration.milliseconds(250)
    /// The limit on the hosts that a heartbeat asks by name to reply. If the hosts to ask exceed this number and are most of the
    /// domain, the heartbeat asks all hosts instead.
    static let askedHostsMaximum = 16
    /// A host considers itself late if sending its own heartbeat, or receiving that heartbeat back, is delayed by at least this much.
    static let latenessMinimum = MonotonicTime.Duration.milliseconds(500)
    /// The limit on the factor by which this host extends heartbeat timeouts. The factor rises by 1 for each of this host's
    /// heartbeats that is late. After `punctualBeatsMinimum` punctual heartbeats, the factor falls by 1 for each punctual one.
    static let slowdownMaximum: UInt64 = 8
    static let punctualBeatsMinimum = 5
    /// The largest factor by which a peer may ask to extend its heartbeat timeout. This limit bounds the time to detect the
    /// peer's failure.
    static let statedSlowdownMaximum: UInt64 = 4
    static let statusPausePerHost = MonotonicTime.Duration.milliseconds(5)
    static let statusPauseMaximum = MonotonicTime.Duration.seconds(1)
}
