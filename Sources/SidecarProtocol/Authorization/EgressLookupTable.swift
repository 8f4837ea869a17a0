// The external names that the workload has looked up, and the DNS queries that wait for their addresses.
//
// A program may resolve a name once at startup and use that address for as long as it runs. Each name that `egress` lists is
// therefore resolved again periodically, and its addresses stay allowed while they are in the answer, and for some time
// afterwards.

import Identity
import Primitives

/// The answer of the host's resolver for a name.
package enum DNSLookupResult: Hashable, Sendable {
    /// The name's addresses, which are empty if the name exists but has none. `aliases` are the targets of its CNAME chain, in order.
    case addresses([IPAddress], aliases: [String] = [])
    case noSuchName
    /// The resolver didn't respond or returned an inconclusive error. A later lookup may succeed.
    case failure

    /// The chain of CNAME records that leads from `host` to its canonical name, without `host`.
    ///
    /// - Parameter names: the aliases of a host entry, and then its canonical name.
    package static func cnameChain(of host: String, in names: [String]) -> [String] {
        func plain(_ name: String) -> String {
            (name.hasSuffix(".") ? String(name.dropLast()) : name).lowercased()
        }
        let chain: [String] = names.map(plain)
        // If `host` isn't in the chain, the search list has expanded it, so return the whole chain.
        guard let index = chain.lastIndex(of: plain(host)) else { return chain }
        return Array(chain[(index + 1)...])
    }
}

package struct EgressLookupTable: Sendable {
    /// A pending DNS query from the workload's resolver.
    package struct WaitingDNSQuery: Hashable, Sendable {
        package var query: DNSQueryID
        package var wantsV6: Bool

        package init(query: DNSQueryID, wantsV6: Bool) {
            self.query = query
            self.wantsV6 = wantsV6
        }
    }

    private struct LookupState {
        var waiting: [WaitingDNSQuery] = []
        var isBeingLookedUp = false
        /// The addresses of the last answer.
        var addresses: [IPAddress] = []
        /// The addresses that the configuration doesn't allow; each was reported once.
        var refused: [IPAddress] = []
    }

    private var names: [String: LookupState] = [:]

    package init() {}

    /// The names that are currently tracked, sorted.
    package var hosts: [String] { names.keys.sorted() }

    /// Queues a query for `host`. Returns true if a lookup must now be started, or false if one is already in progress.
    package mutating func enqueueQuery(_ host: String, _ question: WaitingDNSQuery) -> Bool {
        names[host, default: LookupState()].waiting.append(question)
        return beginLookup(host)
    }

    /// Marks `host` as being looked up. Returns true if the lookup must now be started, or false if one is already in progress.
    package mutating func beginLookup(_ host: String) -> Bool {
        defer { names[host, default: LookupState()].isBeingLookedUp = true }
        return names[host]?.isBeingLookedUp != true
    }

    /// Records the result of a lookup, and returns the waiting queries and the name's addresses. If the resolver failed, the
    /// addresses are those of its last answer.
    package mutating func finishLookup(_ host: String, _ result: DNSLookupResult) -> (
        waiting: [WaitingDNSQuery], addresses: [IPAddress]
    ) {
        var name = names[host] ?? LookupState()
        let waiting = name.waiting
        name.waiting = []
        name.isBeingLookedUp = false
        switch result {
        case .addresses(let addresses, _): name.addresses = addresses
        case .noSuchName: name.addresses = []
        case .failure: break
        }
        names[host] = name
        return (waiting, name.addresses)
    }

    /// Stores the refused addresses from the latest lookup of `host`. Returns the newly refused ones, which the previous lookup
    /// didn't store.
    package mutating func storeRefusedAddressesReturningNew(for host: String, _ addresses: [IPAddress])
        -> [IPAddress]
    {
        let before = names[host]?.refused ?? []
        names[host]?.refused = addresses
        return addresses.filter { !before.contains($0) }
    }

    package mutating func forget(_ host: String) {
        // Keep the entry during a lookup, because its pending queries are answered when the lookup finishes.
        if names[host]?.isBeingLookedUp == false { names[host] = nil }
    }
}

extension Limits {
    /// The interval at which a name listed in `egress` is resolved again, and the retry delay after a failed lookup.
    package static let egressLookupInterval = MonotonicTime.Duration.seconds(60)
    package static let egressLookupRetry = MonotonicTime.Duration.seconds(10)
    /// How long an address normally stays allowed after it last appeared in a DNS answer. Large services rotate their addresses,
    /// and list only a few in each answer.
    package static let egressAddressKept = MonotonicTime.Duration.seconds(3_600)
}
