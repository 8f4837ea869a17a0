// Decides which of the addresses found in the DHT are dialled, and when.
//
// Theory of operation
//
//   Anybody may publish addresses in the DHT. So a few are tried immediately and then one every ten seconds, starting with those
//   that nodes have returned most often: an honest host's announcement is normally stored on eight nodes or more, while a
//   malicious node is a single source. An address that fails is retried after half a minute, with the delay doubling each time;
//   it is forgotten if it fails after the DHT hasn't returned it for an hour.

import Primitives

package struct DiscoveredAddressScheduler: Sendable {
    private enum DialState: Hashable, Sendable {
        case waiting(until: MonotonicTime)
        case tried
        case met
    }

    private struct Entry: Sendable {
        var namings = 1
        var named: MonotonicTime
        var standing: DialState
        var pause = DiscoveredAddressScheduler.pauseMinimum
    }

    private var entries: [String: Entry] = [:]
    /// The rate limit's token bucket: the number of dials allowed now, and the time of the last refill.
    private var allowed = DiscoveredAddressScheduler.burst
    private var allowedSince: MonotonicTime?
    package private(set) var tried = 0
    package private(set) var refused = 0

    package init() {}

    /// The addresses that are being dialled or are connected.
    package var activeAddresses: [String] {
        entries.filter { $0.value.standing == .tried || $0.value.standing == .met }.keys.sorted()
    }

    package var count: Int { entries.count }

    /// Records addresses that a DHT node has returned.
    package mutating func recordAddressesFromDHT(_ addresses: [String], at now: MonotonicTime) {
        for address in addresses {
            if entries[address] != nil {
                entries[address]?.namings += 1
                entries[address]?.named = now
            } else if entries.count < DiscoveredAddressScheduler.maximum || evictLeastReportedAddress() {
                entries[address] = Entry(named: now, standing: .waiting(until: now))
            }
        }
    }

    /// Drops the unused address that DHT nodes have returned least often; on a tie, the one returned longest ago.
    ///
    /// - Returns: false if all addresses are connected or being dialled.
    private mutating func evictLeastReportedAddress() -> Bool {
        let worst = entries.filter { $0.value.standing != .met && $0.value.standing != .tried }
            .min { ($0.value.namings, $0.value.named, $0.key) < ($1.value.namings, $1.value.named, $1.key) }
        guard let worst else { return false }
        entries[worst.key] = nil
        return true
    }

    package mutating func markConnected(_ address: String) {
        entries[address]?.standing = .met
        entries[address]?.pause = DiscoveredAddressScheduler.pauseMinimum
    }

    /// Records that a dial has failed or a connection has closed, and schedules a retry with backoff.
    package mutating func markDisconnected(_ address: String, at now: MonotonicTime) {
        guard var entry = entries[address], entry.standing == .tried || entry.standing == .met else { return }
        if entry.standing == .tried {
            refused += 1
            // After a failed dial, halve the count of how often DHT nodes have returned the address. A bad address then loses
            // priority even if a malicious node keeps returning it.
            entry.namings = (entry.namings + 1) / 2
        }
        if now - entry.named > DiscoveredAddressScheduler.memory {
            entries[address] = nil
            return
        }
        entry.standing = .waiting(until: now + entry.pause)
        entry.pause = min(entry.pause * 2, DiscoveredAddressScheduler.pauseMaximum)
        entries[address] = entry
    }

    // MARK: Timers

    package var nextDeadline: MonotonicTime? {
        let due = entries.values.compactMap { entry in
            if case .waiting(let time) = entry.standing { time } else { nil }
        }.min()
        guard let due, allowed == 0, let allowedSince else { return due }
        return max(due, allowedSince + DiscoveredAddressScheduler.dialTimeout)
    }

    package mutating func passTime(to now: MonotonicTime) {
        let since = allowedSince ?? now
        let more = (now - since).nanoseconds / DiscoveredAddressScheduler.dialTimeout.nanoseconds
        allowed = Int(min(UInt64(allowed) + more, UInt64(DiscoveredAddressScheduler.burst)))
        allowedSince = since + DiscoveredAddressScheduler.dialTimeout * more
        let due = entries.filter { entry in
            if case .waiting(let time) = entry.value.standing { time <= now } else { false }
        }.sorted { ($1.value.namings, $0.key) < ($0.value.namings, $1.key) }
        for (address, _) in due.prefix(allowed) {
            entries[address]?.standing = .tried
            tried += 1
            allowed -= 1
        }
    }

    package static let maximum = 256
    package static let burst = 16
    package static let dialTimeout = MonotonicTime.Duration.seconds(10)
    package static let pauseMinimum = MonotonicTime.Duration.seconds(30)
    package static let pauseMaximum = MonotonicTime.Duration.seconds(60 * 60)
    /// How long an unreachable address is retained after the DHT last returned it.
    package static let memory = MonotonicTime.Duration.seconds(60 * 60)
}
