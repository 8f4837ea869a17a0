// Hosts that have vanished: their neighbours notice, and tell the others.
//
// Theory of operation
//
//   a neighbour's connection has ended ──5 s──▶ does its port answer? ──no──▶ this host's own announcement says "missed"
//
//   A host that two others miss counts as gone, until it says anything new. One that hears that it is missed itself
//   says so at once, and so nobody can have it counted as gone for long.
//
//   A report names the id of a host's latest announcement: a node that knows a later one ignores it. Up to some 20 hosts all
//   are connected, and each sees for itself: there the answer tells it that a host is well, and that only the path is broken.

import Identity
import Overlay
import Primitives
import SidecarProtocol

extension TopicTable {
    struct Absences: Sendable {
        /// Former neighbours, and when each is tried.
        var sought: [String: MonotonicTime] = [:]
        /// The ids of the latest announcements of hosts that this one can't find.
        var missed: [String: UpdateID] = [:]
        /// For each such id, the hosts that miss its sender.
        var witnesses: [UpdateID: Set<String>] = [:]
        var nextAnswer = MonotonicTime(nanoseconds: 0)

        var nextDeadline: MonotonicTime? { sought.values.min() }
    }

    /// Whether too many hosts are present to be fully connected.
    var isLarge: Bool { store?.hostAnnouncements.count ?? 0 > Limits.hostsAllConnected }

    /// The host's latest announcement: one from before its node restarted may still be held, too.
    private func word(of host: String) -> AnnouncementStore.Entry? {
        store?.hostAnnouncements.filter { $0.announcement.identity.subject == .host(host) }
            .max { $0.expires < $1.expires }
    }

    /// The last connection with the host has ended, whoever ended it.
    mutating func seek(_ host: String, at now: MonotonicTime) {
        absences.sought[host] = now + Limits.hostReturnDuration
    }

    mutating func absenceDeadline(at now: MonotonicTime, effects: inout [Effect]) {
        for (host, due) in absences.sought.sorted(by: { $0.key < $1.key }) where due <= now {
            absences.sought[host] = nil
            guard linkedHosts[host] == nil, let word = word(of: host), now < word.expires else { continue }
            // Perhaps the domain was small when they parted.
            if isLarge, absences.witnesses[word.id] == nil { lostHosts.remove(host) }
            effects.append(.seek(host, word.announcement.endpoints.filter { $0 != .nowhere }))
        }
    }

    /// None of the host's ports answers.
    mutating func isSilent(_ host: String, at now: Now, effects: inout [Effect]) {
        guard linkedHosts[host] == nil, absences.sought[host] == nil, let word = word(of: host),
            let own = ownHost?.subject, case .host(let ownName) = own
        else { return }
        if absences.missed.count >= Limits.missedHostsMaximum {
            absences.missed = absences.missed.filter { self.word(of: $0.key)?.id == $0.value }
        }
        guard absences.missed.count < Limits.missedHostsMaximum else { return }
        absences.missed[host] = word.id
        testify(ownName, misses: word)
        effects.append(.miss(OverlayMessage.packed(absences.missed.values.sorted())))
    }

    /// A host has said something new.
    mutating func spoke(_ host: String, _ announcement: Announcement, at now: Now, effects: inout [Effect]) {
        absences.missed[host] = nil
        // Perhaps the host's final announcement, which arrived after its connections ended.
        if absences.sought[host] != nil { seek(host, at: now.monotonic) }
        guard announcement.identity != ownHost else { return }
        let ids = KnownHost.missed(by: announcement)
        guard !ids.isEmpty else { return }
        for word in store?.hostAnnouncements ?? [] where ids.contains(word.id) {
            if word.announcement.identity != ownHost {
                testify(host, misses: word)
            } else if let said = listening.said, absences.nextAnswer <= now.monotonic {
                absences.nextAnswer = now.monotonic + Limits.hostAnswerTimeout
                effects.append(.listen(said))
            }
        }
    }

    private mutating func testify(_ witness: String, misses word: AnnouncementStore.Entry) {
        guard case .host(let name) = word.announcement.identity.subject, linkedHosts[name] == nil,
            self.word(of: name)?.id == word.id
        else { return }
        if absences.witnesses.count >= Limits.registeredHostsMaximum {
            let held = Set((store?.hostAnnouncements ?? []).map(\.id))
            absences.witnesses = absences.witnesses.filter { held.contains($0.key) }
        }
        absences.witnesses[word.id, default: []].insert(witness)
        if absences.witnesses[word.id]?.count ?? 0 >= Limits.hostWitnesses { lostHosts.insert(name) }
    }
}

extension KnownHost {
    /// The announcement's extension with the ids of missed hosts' latest announcements.
    package static let missedKey = "missed"

    static func missed(by host: Announcement) -> Set<UpdateID> {
        let ids = try? OverlayMessage.unpacked(host.extensions[missedKey] ?? [])
        return Set(ids?.prefix(Limits.missedHostsMaximum) ?? [])
    }
}

extension Limits {
    /// The time that a node that was connected has to come back, before anybody misses its host.
    static let hostReturnDuration = MonotonicTime.Duration.seconds(5)
    /// Hosts that one host can miss at once, and how many have to miss one.
    static let missedHostsMaximum = 8
    static let hostWitnesses = 2
    /// The interval between answers of a host that others miss.
    static let hostAnswerTimeout = MonotonicTime.Duration.seconds(30)
}
