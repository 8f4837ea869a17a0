// Chooses the addresses at which a host dials a linked pool.
//
// Each host has its own ranking of the other pool's hosts, which spreads the connections. Addresses that have worked come first, and
// then public addresses. While connections are missing, one more address is dialled every 250 ms. So a silent host delays little, and
// a pool that announces other people's addresses can't cause more than four dials a second.

import Identity
import Primitives
import SidecarProtocol
import Workloads

struct PoolDialler: Sendable {
    struct Candidate: Sendable {
        let address: JoinToken.Address
        /// The key ID of the host's issuer; nil for an address from the link's token.
        let host: [UInt8]?
    }

    private struct History: Sendable {
        var failures: UInt64 = 0
        var failedAt: MonotonicTime = MonotonicTime(nanoseconds: 0)
        var hasWorked: Bool = false
    }

    private static let stagger: MonotonicTime.Duration = .milliseconds(250)
    private static let pendingMaximum: Int = 8
    /// An address that has worked loses its precedence after this many failures.
    private static let failuresOfPreferredAddress: UInt64 = 3
    /// The longest pause for an address while there is no connection, and while a connection isn't urgent.
    private static let urgentPause: MonotonicTime.Duration = .seconds(10)
    private static let longPause: MonotonicTime.Duration = .seconds(300)

    private var history: [JoinToken.Address: History] = [:]
    private var lastDial: MonotonicTime?

    /// Returns the addresses of a pool that this host may dial, in the order of this host's ranking.
    static func candidates(in record: PoolRecord, ownKeyID: [UInt8], ownAddresses: [IPAddress]) -> [Candidate]
    {
        let hosts: [ForeignHost] = record.hosts.values.sorted {
            rank($0.issuerKeyID, ownKeyID) < rank($1.issuerKeyID, ownKeyID)
        }
        var all: [Candidate] = []
        for isPrivate in [false, true] {
            for host in hosts {
                let endpoints: [Endpoint] = host.endpoints.filter {
                    $0.address.isInternal == isPrivate
                        && record.link.mayDial($0.address, ownAddresses: ownAddresses)
                }
                all += endpoints.map { Candidate(address: .endpoint($0), host: host.issuerKeyID) }
            }
        }
        let seeds: [JoinToken.Address] = record.anchor.seeds.filter { seed in
            guard case .endpoint(let endpoint) = seed else { return true }
            return record.link.mayDial(endpoint.address, ownAddresses: ownAddresses)
                && !all.contains { $0.address == seed }
        }
        return all + seeds.map { Candidate(address: $0, host: nil) }
    }

    /// Mixes two random IDs into a rank. No cryptographic hash is needed, because a rank only spreads the load.
    static func rank(_ first: [UInt8], _ second: [UInt8]) -> UInt64 {
        let mixed: UInt64 =
            zip(first, second).prefix(8).reduce(0) { $0 << 8 | UInt64($1.0 ^ $1.1) } &* 0x9E37_79B9_7F4A_7C15
        return (mixed ^ mixed >> 32) &* 0x9E37_79B9_7F4A_7C15
    }

    /// Returns the candidate to dial now, if any, and the time at which to ask again.
    ///
    /// - Parameter candidates: the addresses that aren't being dialled, of the hosts that aren't connected.
    mutating func next(among candidates: [Candidate], pending: Int, isUrgent: Bool, at now: MonotonicTime)
        -> (dial: Candidate?, due: MonotonicTime?)
    {
        guard pending < Self.pendingMaximum else { return (nil, nil) }
        let longest: MonotonicTime.Duration = isUrgent ? Self.urgentPause : Self.longPause
        func readyTime(_ candidate: Candidate) -> MonotonicTime {
            guard let known = history[candidate.address], known.failures > 0 else { return now }
            return known.failedAt + min(Self.stagger * (1 << min(known.failures - 1, 16)), longest)
        }
        guard let earliest = candidates.map(readyTime).min() else { return (nil, nil) }
        let due: MonotonicTime =
            max(earliest, lastDial.map { $0 + Self.stagger } ?? now)
        guard due <= now else { return (nil, due) }
        // Otherwise the address that has waited longest goes first, so that every address gets its turn in a large pool.
        func order(_ candidate: Candidate) -> (Int, MonotonicTime) {
            let known: History = history[candidate.address] ?? History()
            return (
                known.hasWorked && known.failures < Self.failuresOfPreferredAddress ? 0 : 1, known.failedAt
            )
        }
        lastDial = now
        return (candidates.filter { readyTime($0) <= now }.min { order($0) < order($1) }, now + Self.stagger)
    }

    mutating func recordFailure(of address: JoinToken.Address, at now: MonotonicTime) {
        history[address, default: History()].failures += 1
        history[address]?.failedAt = now
    }

    mutating func recordSuccess(of address: JoinToken.Address) { history[address] = History(hasWorked: true) }

    /// Forgets the addresses that the pool no longer has.
    mutating func keepHistory(of candidates: [Candidate]) {
        guard history.count > candidates.count else { return }
        let current = Set(candidates.map(\.address))
        history = history.filter { current.contains($0.key) }
    }
}
