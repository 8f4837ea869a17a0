// When a host accepts that another one takes a domain over whose managers are lost.

import Identity
import Primitives

package struct Takeover: Sendable {
    private let hosts: [KnownHost]
    private let revoked: Set<[UInt8]>
    private let now: WallTime
    private let silence: MonotonicTime.Duration

    /// - Parameters:
    ///   - hosts: as this host's node knows them.
    ///   - revoked: key ids that the policy in force revokes.
    ///   - silence: for how long no manager may have answered.
    package init(hosts: [KnownHost], revoked: Set<[UInt8]>, silence: MonotonicTime.Duration, at now: WallTime)
    {
        self.hosts = hosts
        self.revoked = revoked
        self.silence = silence
        self.now = now
    }

    /// The managers that haven't been silent for long enough, each with the time that is left.
    package func waits(for roster: ManagerRoster) -> [(host: KnownHost, left: MonotonicTime.Duration)] {
        roster.managers.compactMap { manager in
            guard !revoked.contains(manager.hostKeyID),
                let host = hosts.first(where: { $0.name == manager.host })
            else { return nil }
            if host.isHere { return (host, silence) }
            return now < host.lastSeen + silence ? (host, now.duration(until: host.lastSeen + silence)) : nil
        }
    }

    /// Without a person's confirmation: a manager has named the host beforehand, and all managers are silent.
    package func accepts(_ statement: ManagerStatement, in roster: ManagerRoster) -> Bool {
        guard let standby = roster.standbys.first(where: { $0.subject == statement.subject }) else {
            return false
        }
        return standby.hostKeyID == statement.hostKeyID && !revoked.contains(standby.hostKeyID)
            && waits(for: roster).isEmpty
    }
}

extension Limits {
    /// The host that takes over waits for so long. The others accept it after half of that, since they may have heard
    /// the manager later.
    package static let takeoverSilence = MonotonicTime.Duration.seconds(600)
}

extension Takeover {
    /// The environment variable by which tests shorten the silence.
    package static let variable = "MESH_TAKEOVER_SECONDS"
}

extension MonotonicTime.Duration {
    /// This duration, unless the text is a smaller number of seconds.
    package func shortened(toSeconds text: String?) -> MonotonicTime.Duration {
        guard let seconds = text.flatMap({ UInt64($0) }), seconds > 0, seconds < milliseconds / 1000 else {
            return self
        }
        return .seconds(seconds)
    }
}
