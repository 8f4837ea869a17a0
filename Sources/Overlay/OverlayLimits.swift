import Primitives

/// The limits of the overlay, by which nodes of a large domain hear of updates through few neighbours.
extension Limits {
    /// Links to others that a node sees to, and above which it gives some of its own up.
    package static let overlayLinksMinimum = 6
    package static let overlayLinksMaximum = 9
    /// Nodes that it may connect to when it needs another link, and lost ones that it looks for now and then.
    package static let overlayCandidatesMaximum = 30
    package static let overlayLostMaximum = 8
    /// Between the ends of links that are too many, and between looks for a lost node.
    package static let overlayPartingDuration = MonotonicTime.Duration.seconds(1)
    package static let overlayLostDuration = MonotonicTime.Duration.seconds(30)
    /// A node that was given up, or couldn't be reached, isn't chosen again before.
    package static let overlayRefusalDuration = MonotonicTime.Duration.seconds(600)
    package static let overlayRefusedMaximum = 32

    /// Neighbours with whom digests are exchanged; others are told everything at once.
    package static let gossipLinksMaximum = 64
    /// Neighbours that are sent what is new at once; the others get digests.
    package static let gossipPushesMaximum = 4
    /// And those besides from whom updates came first.
    package static let gossipPushesReturned = 4
    /// How often a node wants to be sent each item: two, so that one may fail.
    package static let gossipCopiesWanted = 2
    /// Updates that are remembered, for digests and to recognize duplicates.
    package static let gossipUpdatesMaximum = 1_024
    /// Updates that others have and this node lacks; and those that one neighbour may name.
    package static let gossipGapsMaximum = 512
    package static let gossipGapsOfOneMaximum = 128
    package static let gossipIDsInMessage = 256
    /// What is new is gathered for a digest for so long.
    package static let gossipDigestDuration = MonotonicTime.Duration.milliseconds(250)
    /// And what only renews something, of which nobody is in need.
    package static let gossipRenewalDigestDuration = MonotonicTime.Duration.seconds(20)
    /// What a digest names may still come by itself for so long.
    package static let gossipGapDuration = MonotonicTime.Duration.milliseconds(250)
    /// Who is asked for something has so long to send it, before another is asked.
    package static let gossipAnswerTimeout = MonotonicTime.Duration.milliseconds(1_000)
    /// Between two comparisons of all that is held.
    package static let gossipComparisonDuration = MonotonicTime.Duration.seconds(30)
    /// Between requests to be sent updates eagerly.
    package static let gossipGraftInterval = MonotonicTime.Duration.seconds(1)
    /// Faults after which a neighbour is replaced; each good answer takes one back.
    package static let gossipFaultsMaximum = 8
    /// Things that a neighbour named, and didn't have when it was asked, which make one fault.
    package static let gossipLacksMaximum = 16
    /// Between two replacements, so that an error of this node's own doesn't part it from all.
    package static let gossipReplacementDuration = MonotonicTime.Duration.seconds(10)
    /// In so many parts all that is held is compared.
    package static let inventoryParts = 16
}
