// The inputs and effects of a `TopicTable` that concern linked pools.

import Identity
import Primitives
import SidecarProtocol
import Workloads

/// Identifies a connection with a node of another pool. The table numbers its dials from 1, and the I/O layer numbers accepted
/// connections from `firstAccepted`.
package struct PoolConnectionID: Hashable, Comparable, Sendable {
    package let number: UInt64

    package init(number: UInt64) { self.number = number }

    package static let firstAccepted: UInt64 = 1 << 32

    package static func < (left: PoolConnectionID, right: PoolConnectionID) -> Bool {
        left.number < right.number
    }
}

package enum PoolInput: Sendable {
    /// The answer to `PoolEffect.load`, if the link has a file.
    case saved(PoolLinkID, [UInt8])
    /// A handshake has completed. The peer has the key of `chain`, which nobody has verified yet. `clock` is the peer's time.
    case established(
        PoolConnectionID, PoolLinkID, chain: CertificateChain, endpoint: Endpoint?, clock: WallTime?)
    case message(PoolConnectionID, PoolMessage)
    /// A connection has closed, or a dial has failed.
    case closed(PoolConnectionID)
}

package enum PoolEffect: Hashable, Sendable {
    case dial(PoolConnectionID, PoolLinkID, JoinToken.Address)
    case send(PoolConnectionID, PoolMessage)
    /// Close the connection once its messages are sent, or abandon the dial. The table has already forgotten the connection.
    case close(PoolConnectionID, because: String)
    /// Read the link's file, and pass it back as `PoolInput.saved`.
    case load(PoolLinkID)
    /// Write `TopicTable.record(of:)` to the link's file. An urgent write must be on disk before any later effect.
    case save(PoolLinkID, isUrgent: Bool)
    case remove(PoolLinkID)
    /// The set of links whose first handshake messages this node answers has changed.
    case keysChanged
}
