// Which of an announcement's endpoints are a relay's. They stand among the others, so that a reader that doesn't know
// this extension reaches the callee by them, too.

import Identity
import Primitives

extension Announcement {
    /// The extension with a byte, with a bit for each endpoint from the lowest on.
    private static let relaysKey = "relays"

    package mutating func mark(relays: Set<Endpoint>) {
        let bits = endpoints.indices.filter { relays.contains(endpoints[$0]) }
        extensions[Announcement.relaysKey] =
            bits.isEmpty ? nil : [bits.reduce(0) { $0 | 1 << UInt8(truncatingIfNeeded: $1) }]
    }

    /// The relays for a callee that can't be connected to directly.
    package var relays: [Endpoint] { endpoints(areRelays: true) }
    /// Where the callee itself listens, or its host's node.
    package var ownEndpoints: [Endpoint] { endpoints(areRelays: false) }

    private func endpoints(areRelays: Bool) -> [Endpoint] {
        let bits = extensions[Announcement.relaysKey]?.first ?? 0
        return endpoints.indices.filter { (bits >> UInt8(truncatingIfNeeded: $0) & 1 == 1) == areRelays }
            .map { endpoints[$0] }
    }
}
