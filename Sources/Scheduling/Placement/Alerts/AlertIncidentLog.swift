// A domain's incidents, and the messages about them that were sent to each alert receiver. Performs no I/O.
//
// Theory of operation
//
// Every manager host has a copy of this ledger. Copies can merge in any order, because the incidents are an observed-remove set,
// and everything else only grows. The work is divided into duties, each held by one manager at a time. Opening and closing
// incidents is one duty, and sending to each receiver is another. A duty passes to another manager when its holder is lost or
// can't reach the receiver.
//
// A partitioned host considers all other hosts lost. So an incident that a host opens without a majority of hosts is unconfirmed.
// If the supposedly lost host turns out to have been running all along, an unconfirmed incident is dropped, unless a receiver was
// already notified.

import Primitives

package struct AlertIncident: Hashable, Sendable {
    /// `origin` is the manager host that opened the incident. `number` increases with each incident that this manager opens.
    package let origin: String
    package let number: UInt64
    package let trouble: AlertCondition
    package let since: WallTime
    package var end: WallTime?
    /// Set only if the incident reports a lost host, and was opened without a majority of hosts. The value is the time at which
    /// the lost host's `mesh-runner` process started.
    package var suspectedRunnerStart: UInt64?
    /// The number of messages about this incident that were delivered, by receiver ID: 1 after the message that the incident has
    /// opened, and 2 after the message that it has closed.
    var told: [String: UInt64] = [:]

    package init(origin: String, number: UInt64, _ trouble: AlertCondition, since: WallTime) {
        self.origin = origin
        self.number = number
        self.trouble = trouble
        self.since = since
    }

    package var id: String { "\(origin)-\(number)" }

    /// Returns the number of messages about this incident that `receiver` has yet to be sent.
    package func pendingMessageCount(to receiver: AlertReceiver) -> Int {
        receiver.shouldBeNotified(of: trouble)
            ? max(0, (end == nil ? 1 : 2) - Int(told[receiver.id] ?? 0)) : 0
    }

    fileprivate mutating func merge(_ other: AlertIncident) {
        told.merge(other.told, uniquingKeysWith: max)
        end = [end, other.end].compactMap { $0 }.min()
        if other.suspectedRunnerStart == nil { suspectedRunnerStart = nil }
    }
}

package struct AlertIncidentLog: Hashable, Sendable {
    /// A host's view of its domain.
    package struct DomainHealthSnapshot: Sendable {
        package let host: String
        /// The sorted names of the live hosts that have the manager role. This host is always included, even if it isn't a manager.
        package var managers: [String]
        /// Maps each live host to the time at which its `mesh-runner` process started.
        package var living: [String: UInt64] = [:]
        /// Maps each unresponsive host to the last known time at which its `mesh-runner` process started.
        package var silent: [String: UInt64] = [:]
        package var troubles: [AlertCondition] = []
        /// The keys of the problems whose current status is unknown. Their incidents are left unchanged.
        package var unknown: Set<String> = []

        package init(host: String) {
            self.host = host
            managers = [host]
        }
    }

    private struct AlertDutyAssignment: Hashable, Sendable {
        let turn: UInt64
        let host: String
    }

    /// The open incidents, and closed ones that still have messages to send, oldest first.
    package private(set) var incidents: [AlertIncident] = []
    /// For each manager host, the highest number among that host's incidents that this copy of the incident log has seen.
    private var seen: [String: UInt64] = [:]
    /// Maps each alert receiver's ID to the manager host that sends to that receiver. The special key `reviewDuty` maps to the
    /// manager that opens and closes incidents.
    private var duties: [String: AlertDutyAssignment] = [:]
    private static let reviewDuty = ""

    package init() {}

    package mutating func merge(_ other: AlertIncidentLog) {
        let theirs = Dictionary(other.incidents.map { ($0.id, $0) }) { $1 }
        incidents = incidents.compactMap { incident in
            guard let twin = theirs[incident.id] else {
                return other.hasSeenIncident(incident) ? nil : incident
            }
            var merged = incident
            merged.merge(twin)
            return merged
        }
        let ids = Set(incidents.map(\.id))
        incidents += other.incidents.filter { !hasSeenIncident($0) && !ids.contains($0.id) }
        seen.merge(other.seen, uniquingKeysWith: max)
        duties.merge(other.duties) { ($0.turn, $0.host) > ($1.turn, $1.host) ? $0 : $1 }
        mergeDuplicateIncidents()
    }

    private func hasSeenIncident(_ incident: AlertIncident) -> Bool {
        seen[incident.origin] ?? 0 >= incident.number
    }

    /// Merges open incidents for the same problem, which the two sides of a partition may each have opened.
    private mutating func mergeDuplicateIncidents() {
        var (joined, open): ([AlertIncident], [String: Int]) = ([], [:])
        for incident in incidents.sorted(by: { ($0.since, $0.id) < ($1.since, $1.id) }) {
            if incident.end == nil, let index = open[incident.trouble.key] {
                joined[index].merge(incident)
                continue
            }
            if incident.end == nil { open[incident.trouble.key] = joined.count }
            joined.append(incident)
        }
        incidents = joined
    }

    // MARK: Incidents

    /// Updates the incidents, and decides which manager host does each alerting task. If this host is the first live manager by
    /// name, it takes over the tasks of lost managers. If this host has the task `reviewDuty`, it opens and closes incidents.
    package mutating func updateIncidents(
        _ view: DomainHealthSnapshot, for receivers: [AlertReceiver], at now: WallTime
    ) {
        let names = [AlertIncidentLog.reviewDuty] + receivers.map(\.id)
        for name in names where view.managers.first == view.host {
            if !view.managers.contains(duties[name]?.host ?? "") { assignAlertDuty(name, to: view.host) }
        }
        guard duties[AlertIncidentLog.reviewDuty]?.host == view.host else { return }
        let keys = view.unknown.union(view.troubles.map(\.key))
        for index in incidents.indices where incidents[index].end == nil {
            if !keys.contains(incidents[index].trouble.key) {
                incidents[index].end = max(now, incidents[index].since)
            }
        }
        incidents.removeAll { incident in
            guard let end = incident.end else { return false }
            let isRefuted =
                incident.told.isEmpty && incident.suspectedRunnerStart != nil
                && incident.suspectedRunnerStart == view.living[incident.trouble.host]
            return isRefuted || end + Limits.alertRetryInterval < now
                || receivers.allSatisfy { incident.pendingMessageCount(to: $0) == 0 }
        }
        var open = Set(incidents.filter { $0.end == nil }.map(\.trouble.key))
        for trouble in view.troubles where open.insert(trouble.key).inserted {
            openIncident(trouble, view, at: now)
        }
    }

    private mutating func openIncident(
        _ trouble: AlertCondition, _ view: DomainHealthSnapshot, at now: WallTime
    ) {
        if incidents.count >= Limits.incidentsMaximum {
            guard let oldest = incidents.firstIndex(where: { $0.end != nil }) else { return }
            incidents.remove(at: oldest)
        }
        let number = max(seen[view.host, default: 0] + 1, UInt64(clamping: now.milliseconds))
        var incident = AlertIncident(origin: view.host, number: number, trouble, since: now)
        if trouble.kind == .hostLost, view.living.count <= view.silent.count {
            incident.suspectedRunnerStart = view.silent[trouble.host]
        }
        seen[view.host] = number
        incidents.append(incident)
    }

    // MARK: Messages

    /// Returns the next message for this host to send to `receiver`. Returns nil if no message is ready, or if another host sends
    /// to that receiver.
    package func nextMessageToSend(to receiver: AlertReceiver, domainHealth view: DomainHealthSnapshot)
        -> AlertMessage?
    {
        guard duties[receiver.id]?.host == view.host else { return nil }
        let incident = incidents.first { incident in
            let isInDoubt =
                incident.suspectedRunnerStart != nil && incident.end == nil
                && view.living[incident.trouble.host] != nil
            return incident.pendingMessageCount(to: receiver) > 0 && !isInDoubt
        }
        return incident.map {
            AlertMessage($0, isEnd: $0.told[receiver.id] != nil, to: receiver, from: view.host)
        }
    }

    package mutating func recordDelivery(_ message: AlertMessage) {
        guard let index = incidents.firstIndex(where: { $0.id == message.incident.id }) else { return }
        incidents[index].told.merge([message.receiver.id: message.isEnd ? 2 : 1], uniquingKeysWith: max)
    }

    /// After a failed delivery, makes the next live manager host responsible for sending to the message's receiver.
    package mutating func recordFailedDelivery(_ message: AlertMessage, _ view: DomainHealthSnapshot) {
        guard duties[message.receiver.id]?.host == view.host,
            let next = view.managers.first(where: { $0 > view.host }) ?? view.managers.first,
            next != view.host
        else { return }
        assignAlertDuty(message.receiver.id, to: next)
    }

    private mutating func assignAlertDuty(_ name: String, to host: String) {
        duties[name] = AlertDutyAssignment(turn: (duties[name]?.turn ?? 0) + 1, host: host)
    }

    // MARK: Encoding

    var item: CBOR {
        .array([
            .array(incidents.map(\.item)), .textKeyedMap(seen, as: CBOR.unsigned),
            .textKeyedMap(duties) { .array([.unsigned($0.turn), .text($0.host)]) },
        ])
    }

    init(_ item: CBOR?) {
        guard let fields = try? CBORFields(array: item, atLeast: 3) else { return }
        incidents = fields.arrayElementsSkippingInvalid(0, as: AlertIncident.init)
        seen = fields.mapEntriesSkippingInvalid(1, as: \.asCounter)
        duties = fields.mapEntriesSkippingInvalid(2) { duty in
            guard let turn = duty.asArray?.first?.asCounter, let host = duty.asArray?.last?.asText else {
                return nil
            }
            return AlertDutyAssignment(turn: turn, host: host)
        }
    }
}

extension AlertIncident {
    var item: CBOR {
        .array([
            .text(origin), .unsigned(number), trouble.item, since.item, end?.item ?? .null,
            suspectedRunnerStart.map { .unsigned($0) } ?? .null, .textKeyedMap(told, as: CBOR.unsigned),
        ])
    }

    init?(_ item: CBOR) {
        guard let fields = try? CBORFields(array: item, atLeast: 7), let origin = fields[0]?.asText,
            let number = fields[1]?.asCounter,
            let trouble = fields[2].flatMap(AlertCondition.init), let since = WallTime(fields[3])
        else { return nil }
        self.init(origin: origin, number: number, trouble, since: since)
        end = WallTime(fields[4])
        suspectedRunnerStart = fields[5]?.asCounter
        told = fields.mapEntriesSkippingInvalid(6, as: \.asCounter)
    }
}

extension Limits {
    /// The maximum number of incidents, counting open ones and closed ones with undelivered messages.
    package static let incidentsMaximum = 200
    /// How long the delivery of a closed incident's messages is retried.
    package static let alertRetryInterval = MonotonicTime.Duration.seconds(3 * 86_400)
}
