// Decides when a host accepts that another host takes over a domain whose managers are all lost.

import Identity
import Primitives

package struct ManagerTakeoverCheck: Sendable {
    private let hosts: [KnownHost]
    private let revoked: Set<[UInt8]>
    private let now: WallTime
    private let silence: MonotonicTime.Duration

    /// Creates a takeover check.
    ///
    /// - Parameters:
    ///   - hosts: the hosts known to this host's node.
    ///   - revoked: the key IDs that the current policy revokes.
    ///   - silence: how long all managers must have been unreachable.
    package init(hosts: [KnownHost], revoked: Set<[UInt8]>, silence: MonotonicTime.Duration, at now: WallTime)
    {
        self.hosts = hosts
        self.revoked = revoked
        self.silence = silence
        self.now = now
    }

    /// Returns the manager hosts that were reachable too recently for another host to replace them, each with the time left to
    /// wait. Revoked and unknown managers are skipped.
    package func managersBlockingTakeover(in roster: ManagerRoster) -> [(
        host: KnownHost, left: MonotonicTime.Duration
    )] {
        roster.managers.compactMap { manager in
            guard !revoked.contains(manager.hostKeyID),
                let host = hosts.first(where: { $0.name == manager.host })
            else { return nil }
            if host.isHere { return (host, silence) }
            return now < host.lastSeen + silence ? (host, now.duration(until: host.lastSeen + silence)) : nil
        }
    }

    /// Returns whether a host may replace the domain's lost managers without manual confirmation. A manager must have named that
    /// host as a standby, and all managers must have been unreachable for long enough.
    package func acceptsTakeover(_ statement: ManagerChangeStatement, in roster: ManagerRoster) -> Bool {
        guard let standby = roster.standbys.first(where: { $0.subject == statement.subject }) else {
            return false
        }
        return standby.hostKeyID == statement.hostKeyID && !revoked.contains(standby.hostKeyID)
            && managersBlockingTakeover(in: roster).isEmpty
    }
}

extension Limits {
    /// How long the managers must be unreachable before a host takes over. Other hosts accept the takeover after half this time,
    /// because they may have heard from a manager more recently.
    package static let takeoverSilence = MonotonicTime.Duration.seconds(600)
}

extension ManagerTakeoverCheck {
    /// The environment variable with which tests shorten the wait before a takeover.
    package static let variable = "MESH_TAKEOVER_SECONDS"
}

extension MonotonicTime.Duration {
    /// Returns the number of seconds in `text` if it is positive and shorter than this duration, and otherwise this duration.
    package func applyingShorterOverride(seconds text: String?) -> MonotonicTime.Duration {
        guard let seconds = text.flatMap({ UInt64($0) }), seconds > 0, seconds < milliseconds / 1000 else {
            return self
        }
        return .seconds(seconds)
    }
}
