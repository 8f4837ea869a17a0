// Failure detection: the neighbours of a host that has vanished notice its absence, and report it to the other hosts.
//
// Theory of operation
//
//   a neighbour's connection closes ──5 s──▶ does its port answer? ──no──▶ this host's announcement lists it as "missed"
//
//   A host that two others report missing is considered down until it reconnects or publishes a new announcement. A host that
//   sees itself reported missing announces itself again, at most every 30 s, so false reports can't keep it marked as down for
//   long.
//
//   A report contains the id of the missing host's latest announcement. A node that has a later announcement ignores the report.
//
//   In a domain of up to about 20 hosts, all hosts are connected to each other, and each detects failures itself. There, a host
//   that refutes a report with a new announcement shows that it is healthy, and that only the network path to it is broken.

import Identity
import Overlay
import Primitives
import SidecarProtocol

extension TopicTable {
    struct FailureDetectorState: Sendable {
        /// Maps each neighbouring host that has disconnected to the time at which this host will check whether its port answers.
        var sought: [String: MonotonicTime] = [:]
        /// The hosts that this host can't reach, by name. Each value is the id of the unreachable host's latest announcement.
        var missed: [String: UpdateID] = [:]
        /// For each missing host, the names of the hosts that have reported it missing. The key is the id of the missing host's
        /// latest announcement.
        var witnesses: [UpdateID: Set<String>] = [:]
        var nextAnswer = MonotonicTime(nanoseconds: 0)

        var nextDeadline: MonotonicTime? { sought.values.min() }
    }

    /// Whether the domain has too many hosts for every host to connect to every other.
    var isLargeDomain: Bool { store?.hostAnnouncements.count ?? 0 > Limits.hostsAllConnected }

    /// Returns the host's latest announcement. The store may also still hold an announcement from before the host's node restarted.
    private func latestAnnouncement(of host: String) -> AnnouncementStore.Entry? {
        store?.hostAnnouncements.filter { $0.announcement.identity.subject == .host(host) }
            .max { $0.expires < $1.expires }
    }

    /// Schedules a probe of a disconnected host after `Limits.hostReturnDuration`.
    mutating func scheduleHostProbe(_ host: String, at now: MonotonicTime) {
        absences.sought[host] = now + Limits.hostReturnDuration
    }

    mutating func probeDisconnectedHostsIfDue(at now: MonotonicTime, effects: inout [Effect]) {
        for (host, due) in absences.sought.sorted(by: { $0.key < $1.key }) where due <= now {
            absences.sought[host] = nil
            guard linkedHosts[host] == nil, let word = latestAnnouncement(of: host), now < word.expires else {
                continue
            }
            // In a large domain, a host counts as lost only if some host has reported it missing. Without such a report, remove
            // the host from `lostHosts`, because it may have been added while the domain was still small.
            if isLargeDomain, absences.witnesses[word.id] == nil { lostHosts.remove(host) }
            effects.append(.seek(host, word.announcement.endpoints.filter { $0 != .nowhere }))
        }
    }

    /// Reports a host as missing after none of its ports has answered a probe.
    mutating func reportUnresponsiveHostAsMissing(_ host: String, at now: Now, effects: inout [Effect]) {
        guard linkedHosts[host] == nil, absences.sought[host] == nil, let word = latestAnnouncement(of: host),
            let own = ownHost?.subject, case .host(let ownName) = own
        else { return }
        if absences.missed.count >= Limits.missedHostsMaximum {
            absences.missed = absences.missed.filter { self.latestAnnouncement(of: $0.key)?.id == $0.value }
        }
        guard absences.missed.count < Limits.missedHostsMaximum else { return }
        absences.missed[host] = word.id
        recordMissingHostReport(from: ownName, about: word)
        effects.append(.miss(GossipControlMessage.packBigEndian(absences.missed.values.sorted())))
    }

    /// Handles a host's new announcement: stops treating the host as missing, and processes its reports of missing hosts.
    mutating func processMissingHostReports(
        from host: String, in announcement: Announcement, at now: Now, effects: inout [Effect]
    ) {
        absences.missed[host] = nil
        // If a probe of the host is pending, postpone it. The announcement may be the host's last one, and may have arrived after
        // the host's connections closed.
        if absences.sought[host] != nil { scheduleHostProbe(host, at: now.monotonic) }
        guard announcement.identity != ownHost else { return }
        let ids = KnownHost.announcementIDsOfMissingHosts(reportedIn: announcement)
        guard !ids.isEmpty else { return }
        for word in store?.hostAnnouncements ?? [] where ids.contains(word.id) {
            if word.announcement.identity != ownHost {
                recordMissingHostReport(from: host, about: word)
            } else if let said = listening.said, absences.nextAnswer <= now.monotonic {
                absences.nextAnswer = now.monotonic + Limits.hostAnswerTimeout
                effects.append(.listen(said))
            }
        }
    }

    private mutating func recordMissingHostReport(from witness: String, about word: AnnouncementStore.Entry) {
        guard case .host(let name) = word.announcement.identity.subject, linkedHosts[name] == nil,
            self.latestAnnouncement(of: name)?.id == word.id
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
    /// The key of an optional field in a host's announcement, in which the host reports other hosts as missing. The field lists
    /// the id of each missing host's latest announcement.
    package static let missedKey = "missed"

    static func announcementIDsOfMissingHosts(reportedIn host: Announcement) -> Set<UpdateID> {
        let ids = try? GossipControlMessage.unpackBigEndian(host.extensions[missedKey] ?? [])
        return Set(ids?.prefix(Limits.missedHostsMaximum) ?? [])
    }
}

extension Limits {
    /// How long a disconnected node has to reconnect before its host is probed and possibly reported missing.
    static let hostReturnDuration = MonotonicTime.Duration.seconds(5)
    /// A host reports at most `missedHostsMaximum` other hosts as missing. A host is marked as down once `hostWitnesses` hosts
    /// report it.
    static let missedHostsMaximum = 8
    static let hostWitnesses = 2
    /// The minimum interval between the announcements with which a host refutes reports that it is missing.
    static let hostAnswerTimeout = MonotonicTime.Duration.seconds(30)
}
