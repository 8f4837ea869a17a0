import Primitives

/// The limits of the gossip overlay, through which the nodes of a large domain receive updates from a few neighbours.
extension Limits {
    /// The range for a node's number of neighbour connections. A node adds connections below the minimum, and drops connections
    /// that it initiated above the maximum.
    package static let overlayLinksMinimum = 6
    package static let overlayLinksMaximum = 9
    /// The default maximum number of candidate peers for new links, and the maximum number of lost peers that are retried periodically.
    package static let overlayCandidatesMaximum = 30
    package static let overlayLostMaximum = 8
    /// The first value is the interval at which a node drops surplus neighbour connections. The second is the average interval
    /// between attempts to reconnect to a lost node.
    package static let overlayPartingDuration = MonotonicTime.Duration.seconds(1)
    package static let overlayLostDuration = MonotonicTime.Duration.seconds(30)
    /// How long a node is excluded from selection by default, for example after it has misbehaved.
    package static let overlayRefusalDuration = MonotonicTime.Duration.seconds(600)
    package static let overlayRefusedMaximum = 32

    /// The maximum number of neighbours with which a node exchanges lists of update IDs (digests). Any further neighbours are
    /// sent every update immediately.
    package static let gossipLinksMaximum = 64
    /// The usual limit on the neighbours to which all new updates are pushed immediately. The other neighbours may get lists of
    /// update IDs instead, and request what they lack.
    package static let gossipPushesMaximum = 4
    /// The number of extra neighbours, beyond `gossipPushesMaximum`, to which a node may push updates. A neighbour qualifies by
    /// being the first to deliver some update to this node.
    package static let gossipPushesReturned = 4
    /// The number of copies of each update that a node aims to receive: two, so that one sender may fail.
    package static let gossipCopiesWanted = 2
    /// The number of recent updates that are remembered, for digests and to recognize duplicates.
    package static let gossipUpdatesMaximum = 1_024
    /// `gossipGapsMaximum` limits the total number of missing updates that a node tracks. `gossipGapsOfOneMaximum` limits the
    /// missing updates that only a single neighbour has offered.
    package static let gossipGapsMaximum = 512
    package static let gossipGapsOfOneMaximum = 128
    package static let gossipIDsInMessage = 256
    /// How long a node collects new updates before it sends its neighbours a list of their IDs (a digest).
    package static let gossipDigestDuration = MonotonicTime.Duration.milliseconds(250)
    /// How long updates that only renew known data are collected before they are listed in a digest. Such updates aren't urgent.
    package static let gossipRenewalDigestDuration = MonotonicTime.Duration.seconds(20)
    /// When a neighbour lists an update that this node lacks, the node waits this long for the update to arrive unasked. The node
    /// then requests the update.
    package static let gossipGapDuration = MonotonicTime.Duration.milliseconds(250)
    /// How long a neighbour has to send a requested update before another is asked.
    package static let gossipAnswerTimeout = MonotonicTime.Duration.milliseconds(1_000)
    /// The interval at which a node compares its inventory (all its stored updates) with a neighbour's.
    package static let gossipComparisonDuration = MonotonicTime.Duration.seconds(30)
    /// The minimum interval at which this node asks one more neighbour to push updates to it.
    package static let gossipGraftInterval = MonotonicTime.Duration.seconds(1)
    /// A neighbour is replaced after this many faults, such as forged updates or floods of requests. Each good answer from the
    /// neighbour cancels one fault.
    package static let gossipFaultsMaximum = 8
    /// Each time a neighbour has failed to supply this many updates that it had offered, one fault is counted towards its
    /// `gossipFaultsMaximum`.
    package static let gossipLacksMaximum = 16
    /// The minimum interval between replacements of faulty neighbours, so that a local error doesn't disconnect this node from
    /// all of them.
    package static let gossipReplacementDuration = MonotonicTime.Duration.seconds(10)
    /// The number of parts into which a node's inventory of stored updates is divided. Each part has its own checksum.
    package static let inventoryParts = 16
}
