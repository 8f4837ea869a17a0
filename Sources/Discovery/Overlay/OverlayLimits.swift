import Primitives

/// The limits of the gossip overlay, through which the nodes of a large domain receive updates from a few neighbours.
extension Limits {
    /// The number of links that a node maintains, and the number above which it drops some of its own.
    package static let overlayLinksMinimum = 6
    package static let overlayLinksMaximum = 9
    /// The maximum numbers of candidate peers for new links, and of lost peers that are retried periodically.
    package static let overlayCandidatesMaximum = 30
    package static let overlayLostMaximum = 8
    /// The interval between drops of surplus links, and the average interval between retries of a lost node.
    package static let overlayPartingDuration = MonotonicTime.Duration.seconds(1)
    package static let overlayLostDuration = MonotonicTime.Duration.seconds(30)
    /// How long a node is excluded from selection by default, for example after it has misbehaved.
    package static let overlayRefusalDuration = MonotonicTime.Duration.seconds(600)
    package static let overlayRefusedMaximum = 32

    /// The maximum number of neighbours that exchange digests. Any further neighbours are sent every update immediately.
    package static let gossipLinksMaximum = 64
    /// The maximum number of neighbours to which new updates are pushed immediately; the others get digests.
    package static let gossipPushesMaximum = 4
    /// The number of additional neighbours that may be pushed to because they delivered an update to this node first.
    package static let gossipPushesReturned = 4
    /// The number of copies of each update that a node aims to receive: two, so that one sender may fail.
    package static let gossipCopiesWanted = 2
    /// The number of recent updates that are remembered, for digests and to recognize duplicates.
    package static let gossipUpdatesMaximum = 1_024
    /// The maximum number of missing updates that are tracked: in total, and offered by only a single neighbour.
    package static let gossipGapsMaximum = 512
    package static let gossipGapsOfOneMaximum = 128
    package static let gossipIDsInMessage = 256
    /// How long new updates are collected for a digest.
    package static let gossipDigestDuration = MonotonicTime.Duration.milliseconds(250)
    /// How long renewals are collected for a digest. They aren't urgent.
    package static let gossipRenewalDigestDuration = MonotonicTime.Duration.seconds(20)
    /// How long to wait for an update that a digest lists to be pushed, before requesting it.
    package static let gossipGapDuration = MonotonicTime.Duration.milliseconds(250)
    /// How long a neighbour has to send a requested update before another is asked.
    package static let gossipAnswerTimeout = MonotonicTime.Duration.milliseconds(1_000)
    /// The interval between inventory comparisons.
    package static let gossipComparisonDuration = MonotonicTime.Duration.seconds(30)
    /// The minimum interval between this node's requests that a further neighbour push updates to it.
    package static let gossipGraftInterval = MonotonicTime.Duration.seconds(1)
    /// The number of faults after which a neighbour is replaced. Each good answer cancels one fault.
    package static let gossipFaultsMaximum = 8
    /// The number of offered but unavailable updates that count as one fault.
    package static let gossipLacksMaximum = 16
    /// The minimum interval between replacements of faulty neighbours, so that a local error doesn't disconnect this node from
    /// all of them.
    package static let gossipReplacementDuration = MonotonicTime.Duration.seconds(10)
    /// The number of parts into which an inventory is divided.
    package static let inventoryParts = 16
}
