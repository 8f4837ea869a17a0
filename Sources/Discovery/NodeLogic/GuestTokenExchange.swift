// Shares between hosts the tokens with which containers join the domain (guest tokens).
//
// A host offers the IDs of its unexpired tokens to a neighbouring host when that host connects, or changes its list of trusted
// root keys. Tokens that the host learns of later are offered too. The neighbour fetches the tokens that it lacks. A domain
// without tokens sends nothing.

import Identity
import Primitives
import SidecarProtocol

package struct GuestTokenExchange {
    package typealias Neighbour = TopicTable.NeighbourConnectionID

    package enum ExchangeOutcome: Equatable {
        case reply([GuestTokenMessage])
        /// A complete token, whose signature isn't checked yet.
        case token(SharedGuestToken)
    }

    /// The bytes received so far of the token that each neighbour is sending.
    private var partial: [Neighbour: [UInt8]] = [:]

    package init() {}

    package static func offerMessages(for tokens: [SharedGuestToken]) -> [GuestTokenMessage] {
        stride(from: 0, to: tokens.count, by: GuestTokenMessage.idsMaximum).map {
            .offer(tokens[$0...].prefix(GuestTokenMessage.idsMaximum).map(\.recordID))
        }
    }

    package mutating func receive(
        _ message: GuestTokenMessage, from neighbour: Neighbour, _ store: GuestTokenStore
    )
        -> ExchangeOutcome
    {
        switch message {
        case .offer(let ids):
            let missing: [[UInt8]] = ids.filter { store.record($0) == nil }
            return .reply(missing.isEmpty ? [] : [.fetch(missing)])
        case .fetch(let ids): return .reply(ids.compactMap(store.record).flatMap(Self.chunkMessages))
        case .part(let bytes, let isLast):
            let whole: [UInt8] = (partial.removeValue(forKey: neighbour) ?? []) + bytes
            if isLast, let token = try? SharedGuestToken(canonical: whole) { return .token(token) }
            if !isLast, whole.count <= Limits.sharedGuestTokenBytesMaximum { partial[neighbour] = whole }
            return .reply([])
        case .certify, .certified: return .reply([])
        }
    }

    package mutating func removeNeighbour(_ neighbour: Neighbour) { partial[neighbour] = nil }

    private static func chunkMessages(for token: SharedGuestToken) -> [GuestTokenMessage] {
        let (bytes, size): ([UInt8], Int) = (token.encoded, GuestTokenMessage.partBytes)
        return stride(from: 0, to: bytes.count, by: size).map {
            .part(Array(bytes[$0...].prefix(size)), isLast: $0 + size >= bytes.count)
        }
    }
}
