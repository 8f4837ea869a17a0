// The incidents of a domain, and how far each receiver has been told of them. Pure.
//
// Theory of operation
//
//   Every manager has a copy, and copies merge in any order: incidents are an observed-remove set, and all else only grows.
//   A duty is held by one manager at a time. One duty opens and ends incidents, and one for each receiver sends to it. A duty
//   passes on when its holder is lost, or can't reach the receiver.
//
//   A host that is cut off takes all others for lost. Without a majority its incidents are doubtful: one that nobody was told of
//   is dropped when its host turns out to have run all the time.

import Primitives

package struct Incident: Hashable, Sendable {
    /// The manager that opened the incident, and that manager's number for it.
    package let origin: String
    package let number: UInt64
    package let trouble: Trouble
    package let since: WallTime
    package var end: WallTime?
    /// For a doubtful incident: when the lost host's runner had begun.
    package var suspectedRunnerStart: UInt64?
    /// Messages that each receiver has got: 1 after the opening message, 2 after the closing one.
    var told: [String: UInt64] = [:]

    package init(origin: String, number: UInt64, _ trouble: Trouble, since: WallTime) {
        self.origin = origin
        self.number = number
        self.trouble = trouble
        self.since = since
    }

    package var id: String { "\(origin)-\(number)" }

    /// How many messages a receiver is still to get.
    package func untold(to receiver: AlertReceiver) -> Int {
        receiver.wants(trouble) ? max(0, (end == nil ? 1 : 2) - Int(told[receiver.id] ?? 0)) : 0
    }

    fileprivate mutating func merge(_ other: Incident) {
        told.merge(other.told, uniquingKeysWith: max)
        end = [end, other.end].compactMap { $0 }.min()
        if other.suspectedRunnerStart == nil { suspectedRunnerStart = nil }
    }
}

package struct AlertLedger: Hashable, Sendable {
    /// A host's view of its domain.
    package struct View: Sendable {
        package let host: String
        /// Living managers, this one among them, sorted.
        package var managers: [String]
        /// When the runner of each living host has begun.
        package var living: [String: UInt64] = [:]
        /// When the runner of each other host of the domain had begun.
        package var silent: [String: UInt64] = [:]
        package var troubles: [Trouble] = []
        /// Keys of the troubles of which nothing is known now. Their incidents stay as they are.
        package var unknown: Set<String> = []

        package init(host: String) {
            self.host = host
            managers = [host]
        }
    }

    private struct Duty: Hashable, Sendable {
        let turn: UInt64
        let host: String
    }

    /// The oldest first.
    package private(set) var incidents: [Incident] = []
    /// The highest number of each manager's incidents that this copy has seen.
    private var seen: [String: UInt64] = [:]
    /// By the id of a receiver.
    private var duties: [String: Duty] = [:]
    private static let reviewDuty = ""

    package init() {}

    package mutating func merge(_ other: AlertLedger) {
        let theirs = Dictionary(other.incidents.map { ($0.id, $0) }) { $1 }
        incidents = incidents.compactMap { incident in
            guard let twin = theirs[incident.id] else { return other.hasSeen(incident) ? nil : incident }
            var merged = incident
            merged.merge(twin)
            return merged
        }
        let ids = Set(incidents.map(\.id))
        incidents += other.incidents.filter { !hasSeen($0) && !ids.contains($0.id) }
        seen.merge(other.seen, uniquingKeysWith: max)
        duties.merge(other.duties) { ($0.turn, $0.host) > ($1.turn, $1.host) ? $0 : $1 }
        joinTwins()
    }

    private func hasSeen(_ incident: Incident) -> Bool { seen[incident.origin] ?? 0 >= incident.number }

    /// Two sides of a partition may each have opened an incident for one trouble.
    private mutating func joinTwins() {
        var (joined, open): ([Incident], [String: Int]) = ([], [:])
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

    /// Takes the duties of lost managers where this host is next, and opens and ends incidents where that is its duty.
    package mutating func review(_ view: View, for receivers: [AlertReceiver], at now: WallTime) {
        let names = [AlertLedger.reviewDuty] + receivers.map(\.id)
        for name in names where view.managers.first == view.host {
            if !view.managers.contains(duties[name]?.host ?? "") { give(name, to: view.host) }
        }
        guard duties[AlertLedger.reviewDuty]?.host == view.host else { return }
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
                || receivers.allSatisfy { incident.untold(to: $0) == 0 }
        }
        var open = Set(incidents.filter { $0.end == nil }.map(\.trouble.key))
        for trouble in view.troubles where open.insert(trouble.key).inserted { begin(trouble, view, at: now) }
    }

    private mutating func begin(_ trouble: Trouble, _ view: View, at now: WallTime) {
        if incidents.count >= Limits.incidentsMaximum {
            guard let oldest = incidents.firstIndex(where: { $0.end != nil }) else { return }
            incidents.remove(at: oldest)
        }
        let number = max(seen[view.host, default: 0] + 1, UInt64(clamping: now.milliseconds))
        var incident = Incident(origin: view.host, number: number, trouble, since: now)
        if trouble.kind == .hostLost, view.living.count <= view.silent.count {
            incident.suspectedRunnerStart = view.silent[trouble.host]
        }
        seen[view.host] = number
        incidents.append(incident)
    }

    // MARK: Messages

    /// The message that this host is to send now; nil where there is none, or another host has the duty.
    package func next(for receiver: AlertReceiver, _ view: View) -> AlertMessage? {
        guard duties[receiver.id]?.host == view.host else { return nil }
        let incident = incidents.first { incident in
            let isInDoubt =
                incident.suspectedRunnerStart != nil && incident.end == nil
                && view.living[incident.trouble.host] != nil
            return incident.untold(to: receiver) > 0 && !isInDoubt
        }
        return incident.map {
            AlertMessage($0, isEnd: $0.told[receiver.id] != nil, to: receiver, from: view.host)
        }
    }

    package mutating func delivered(_ message: AlertMessage) {
        guard let index = incidents.firstIndex(where: { $0.id == message.incident.id }) else { return }
        incidents[index].told.merge([message.receiver.id: message.isEnd ? 2 : 1], uniquingKeysWith: max)
    }

    /// Passes the delivery on to the next living manager.
    package mutating func failed(_ message: AlertMessage, _ view: View) {
        guard duties[message.receiver.id]?.host == view.host,
            let next = view.managers.first(where: { $0 > view.host }) ?? view.managers.first,
            next != view.host
        else { return }
        give(message.receiver.id, to: next)
    }

    private mutating func give(_ name: String, to host: String) {
        duties[name] = Duty(turn: (duties[name]?.turn ?? 0) + 1, host: host)
    }

    // MARK: Encoding

    var item: CBOR {
        .array([
            .array(incidents.map(\.item)), .members(seen, as: CBOR.unsigned),
            .members(duties) { .array([.unsigned($0.turn), .text($0.host)]) },
        ])
    }

    init(_ item: CBOR?) {
        guard let fields = try? CBORFields(array: item, atLeast: 3) else { return }
        incidents = fields.understood(0, as: Incident.init)
        seen = fields.understoodMembers(1, as: \.asCounter)
        duties = fields.understoodMembers(2) { duty in
            guard let turn = duty.asArray?.first?.asCounter, let host = duty.asArray?.last?.asText else {
                return nil
            }
            return Duty(turn: turn, host: host)
        }
    }
}

extension Incident {
    var item: CBOR {
        .array([
            .text(origin), .unsigned(number), trouble.item, since.item, end?.item ?? .null,
            suspectedRunnerStart.map { .unsigned($0) } ?? .null, .members(told, as: CBOR.unsigned),
        ])
    }

    init?(_ item: CBOR) {
        guard let fields = try? CBORFields(array: item, atLeast: 7), let origin = fields[0]?.asText,
            let number = fields[1]?.asCounter,
            let trouble = fields[2].flatMap(Trouble.init), let since = WallTime(fields[3])
        else { return nil }
        self.init(origin: origin, number: number, trouble, since: since)
        end = WallTime(fields[4])
        suspectedRunnerStart = fields[5]?.asCounter
        told = fields.understoodMembers(6, as: \.asCounter)
    }
}

extension Limits {
    /// Open incidents, and ended ones that wait for a receiver.
    package static let incidentsMaximum = 200
    /// An incident that has ended waits for a receiver for so long.
    package static let alertRetryInterval = MonotonicTime.Duration.seconds(3 * 86_400)
}
