// An announcement extension that marks which endpoints belong to relays. Relay endpoints are in the same list as all other
// endpoints, so that a reader that doesn't know the extension can still use them.

import Identity
import Primitives

extension Announcement {
    /// The key of the extension that marks relay endpoints. Its value is one byte, in which bit N is set if endpoint N is a relay.
    private static let relaysKey = "relays"

    package mutating func markRelayEndpoints(_ relays: Set<Endpoint>) {
        let bits = endpoints.indices.filter { relays.contains(endpoints[$0]) }
        extensions[Announcement.relaysKey] =
            bits.isEmpty ? nil : [bits.reduce(0) { $0 | 1 << UInt8(truncatingIfNeeded: $1) }]
    }

    /// The relays for a callee that can't be connected to directly.
    package var relays: [Endpoint] { filteredEndpoints(selectingRelays: true) }
    /// The endpoints on which the callee itself, or its host's node, listens. Excludes relays.
    package var ownEndpoints: [Endpoint] { filteredEndpoints(selectingRelays: false) }

    private func filteredEndpoints(selectingRelays areRelays: Bool) -> [Endpoint] {
        let bits = extensions[Announcement.relaysKey]?.first ?? 0
        return endpoints.indices.filter { (bits >> UInt8(truncatingIfNeeded: $0) & 1 == 1) == areRelays }
            .map { endpoints[$0] }
    }
}
