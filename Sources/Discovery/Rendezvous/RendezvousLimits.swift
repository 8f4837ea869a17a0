// A DHT node's limits on input from other nodes, and its timeouts.

import Primitives

package enum RendezvousLimits {
    // MARK: Messages

    package static let datagramBytesMaximum = 2_048
    /// A message has 3 levels.
    static let depthMaximum = 6
    static let transactionBytesMaximum = 32
    static let tokenBytesMaximum = 64
    static let nodesOfAnswerMaximum = 16
    /// As many hosts as a domain may have; some nodes send more peers.
    static let peersOfAnswerMaximum = 128

    // MARK: Asking

    /// Kademlia's k: how many nodes near a key keep what belongs to it.
    static let nearest = 8
    /// Questions of one search that are open at once.
    static let questionsAtOnce = 4
    /// A node that hasn't answered by then doesn't hold the next question up.
    static let timeout = MonotonicTime.Duration.seconds(1)
    static let answerTimeout = MonotonicTime.Duration.seconds(4)
    static let questionsOfSearchMaximum = 128
    static let questionsToUnboundMaximum = 48
    static let candidatesMaximum = 256
    static let searchesMaximum = 8
    /// Bootstrap nodes, at which a search begins if no node is known.
    package static let entriesMaximum = 64
    static let knownNodesMaximum = 512

    // MARK: Answering

    /// A node that has been silent for this long can be replaced.
    static let nodeLife = MonotonicTime.Duration.seconds(15 * 60)
    static let questionsBurst = 200
    static let questionsPerSecond: UInt64 = 50
    static let storedKeysMaximum = 4_096
    static let storedPeersMaximum = 128
    /// The time for which other DHT nodes keep an announcement, too.
    static let announcementLife = MonotonicTime.Duration.seconds(30 * 60)
    static let tokenDuration = MonotonicTime.Duration.seconds(5 * 60)
    static let peersAnswered = 50
}
