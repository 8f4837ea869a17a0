// The external names that the workload has asked for, and the queries that wait for their addresses.
//
// A program may ask for a name once, when it starts, and connect to that address for as long as it runs.
// So a name that was asked for is looked up again and again, and its addresses stay allowed while they are
// in the answer, and for some time after.

import Identity
import Primitives

/// The answer of the host's resolver for a name.
package enum NameLookup: Hashable, Sendable {
    /// Empty if the name exists but has no address.
    /// `aliases` are the targets of the name's chain of CNAME records, in order.
    case addresses([IPAddress], aliases: [String] = [])
    case noSuchName
    /// No answer, or one that says nothing of the name: it may be had later.
    case failure

    /// The chain of CNAME records that leads from `host` to its canonical name, without `host`.
    ///
    /// - Parameter names: the aliases of a host entry, and then its canonical name.
    package static func aliases(of host: String, among names: [String]) -> [String] {
        func plain(_ name: String) -> String {
            (name.hasSuffix(".") ? String(name.dropLast()) : name).lowercased()
        }
        let chain: [String] = names.map(plain)
        // A name that the search list has completed isn't in the chain.
        guard let index = chain.lastIndex(of: plain(host)) else { return chain }
        return Array(chain[(index + 1)...])
    }
}

package struct EgressNames: Sendable {
    /// A question of the workload's resolver.
    package struct Question: Hashable, Sendable {
        package var query: QueryID
        package var wantsV6: Bool

        package init(query: QueryID, wantsV6: Bool) {
            self.query = query
            self.wantsV6 = wantsV6
        }
    }

    private struct Name {
        var waiting: [Question] = []
        var isBeingLookedUp = false
        /// The addresses of the last answer.
        var addresses: [IPAddress] = []
        /// The addresses that the configuration doesn't allow; each was reported once.
        var refused: [IPAddress] = []
    }

    private var names: [String: Name] = [:]

    package init() {}

    /// Every name that was asked for.
    package var hosts: [String] { names.keys.sorted() }

    /// Returns whether a look-up must begin; else one is under way.
    package mutating func ask(_ host: String, _ question: Question) -> Bool {
        names[host, default: Name()].waiting.append(question)
        return begin(host)
    }

    /// The same without a question.
    package mutating func begin(_ host: String) -> Bool {
        defer { names[host, default: Name()].isBeingLookedUp = true }
        return names[host]?.isBeingLookedUp != true
    }

    /// A look-up has ended. Returns the waiting queries, and the name's addresses: where the resolver failed, those of
    /// its last answer.
    package mutating func ended(_ host: String, _ result: NameLookup) -> (
        waiting: [Question], addresses: [IPAddress]
    ) {
        var name = names[host] ?? Name()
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

    /// Returns those of `addresses` that weren't refused last time.
    package mutating func refused(_ host: String, _ addresses: [IPAddress]) -> [IPAddress] {
        let before = names[host]?.refused ?? []
        names[host]?.refused = addresses
        return addresses.filter { !before.contains($0) }
    }

    package mutating func forget(_ host: String) {
        // Pending questions are answered when the look-up ends.
        if names[host]?.isBeingLookedUp == false { names[host] = nil }
    }
}

extension Limits {
    /// How often a name outside that was asked for is looked up again, and how soon after a failure.
    package static let egressLookupInterval = MonotonicTime.Duration.seconds(60)
    package static let egressLookupRetry = MonotonicTime.Duration.seconds(10)
    /// How long an address stays allowed after it was last in its name's answer: answers that change at
    /// each question leave out most addresses of a large service.
    package static let egressAddressKept = MonotonicTime.Duration.seconds(3_600)
}
