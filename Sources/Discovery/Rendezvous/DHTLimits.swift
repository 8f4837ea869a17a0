// A DHT node's limits on input from other nodes, and its timeouts.

import Primitives

package enum DHTLimits {
    // MARK: Messages

    package static let datagramBytesMaximum = 2_048
    /// The maximum nesting depth of a bencoded value. A regular message has 3 levels.
    static let depthMaximum = 6
    static let transactionBytesMaximum = 32
    static let tokenBytesMaximum = 64
    static let nodesOfAnswerMaximum = 16
    /// The maximum number of peers read from one response. Some nodes send more.
    static let peersOfAnswerMaximum = 128

    // MARK: Sending queries

    /// Kademlia's k: the number of nodes closest to a key that store its announcements.
    static let nearest = 8
    /// The maximum number of concurrent queries in one search. Queries whose answers are overdue don't count.
    static let questionsAtOnce = 4
    /// How long a search waits for the answer to a query before the search sends its next query anyway.
    static let timeout = MonotonicTime.Duration.seconds(1)
    static let answerTimeout = MonotonicTime.Duration.seconds(4)
    static let questionsOfSearchMaximum = 128
    static let questionsToUnboundMaximum = 48
    static let candidatesMaximum = 256
    static let searchesMaximum = 8
    /// The maximum number of bootstrap nodes. A search begins at these nodes if no other DHT node is known.
    package static let entriesMaximum = 64
    static let knownNodesMaximum = 512

    // MARK: Answering queries

    /// How long after its last answer a node can be replaced in the routing table. A node that misses a query can be replaced sooner.
    static let nodeLife = MonotonicTime.Duration.seconds(15 * 60)
    static let questionsBurst = 200
    static let questionsPerSecond: UInt64 = 50
    static let storedKeysMaximum = 4_096
    static let storedPeersMaximum = 128
    /// How long this node stores an announcement. Other DHT nodes normally use a similar duration.
    static let announcementLife = MonotonicTime.Duration.seconds(30 * 60)
    static let tokenDuration = MonotonicTime.Duration.seconds(5 * 60)
    static let peersAnswered = 50
}
