import Primitives

/// The limits of the overlay, by which nodes of a large domain hear of updates through few neighbours.
extension Limits {
    /// The number of links that a node maintains, and the number above which it drops some of its own.
    package static let overlayLinksMinimum = 6
    package static let overlayLinksMaximum = 9
    /// Candidates for new links, and lost nodes that are retried now and then.
    package static let overlayCandidatesMaximum = 30
    package static let overlayLostMaximum = 8
    /// The intervals between drops of surplus links, and between retries of a lost node.
    package static let overlayPartingDuration = MonotonicTime.Duration.seconds(1)
    package static let overlayLostDuration = MonotonicTime.Duration.seconds(30)
    /// How long a dropped or unreachable node isn't chosen again.
    package static let overlayRefusalDuration = MonotonicTime.Duration.seconds(600)
    package static let overlayRefusedMaximum = 32

    /// Neighbours with whom digests are exchanged; others are told everything at once.
    package static let gossipLinksMaximum = 64
    /// Neighbours that are sent new updates at once; the others get digests.
    package static let gossipPushesMaximum = 4
    /// Additional pushes, to neighbours from which updates arrived first.
    package static let gossipPushesReturned = 4
    /// How often a node wants to be sent each item: two, so that one may fail.
    package static let gossipCopiesWanted = 2
    /// Updates that are remembered, for digests and to recognize duplicates.
    package static let gossipUpdatesMaximum = 1_024
    /// Updates that others have and this node lacks; and those that one neighbour may name.
    package static let gossipGapsMaximum = 512
    package static let gossipGapsOfOneMaximum = 128
    package static let gossipIDsInMessage = 256
    /// How long new updates are collected for a digest.
    package static let gossipDigestDuration = MonotonicTime.Duration.milliseconds(250)
    /// The same for renewals, which aren't urgent.
    package static let gossipRenewalDigestDuration = MonotonicTime.Duration.seconds(20)
    /// How long to wait for the push of an update that a digest names.
    package static let gossipGapDuration = MonotonicTime.Duration.milliseconds(250)
    /// How long a neighbour has to send a requested update before another is asked.
    package static let gossipAnswerTimeout = MonotonicTime.Duration.milliseconds(1_000)
    /// The interval between inventory comparisons.
    package static let gossipComparisonDuration = MonotonicTime.Duration.seconds(30)
    /// The interval between requests to be sent updates eagerly.
    package static let gossipGraftInterval = MonotonicTime.Duration.seconds(1)
    /// Faults after which a neighbour is replaced; each good answer takes one back.
    package static let gossipFaultsMaximum = 8
    /// How many named but unavailable updates count as one fault.
    package static let gossipLacksMaximum = 16
    /// The interval between replacements, so that a local error doesn't disconnect this node from all neighbours.
    package static let gossipReplacementDuration = MonotonicTime.Duration.seconds(10)
    /// The number of parts into which an inventory is divided.
    package static let inventoryParts = 16
}
