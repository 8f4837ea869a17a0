// Log messages that explain why another replica's messages are rejected, and how to fix that.

import Primitives

extension GossipRefusal: CustomStringConvertible {
    package var description: String {
        switch self {
        case .malformed(let error): "malformed message: \(error)"
        case .join(let error): error.description
        case .unknownPeer: "no replica with this name is connected"
        case .tooManyPeers(let maximum): "too many connected replicas (limit \(maximum))"
        case .otherGroup(let group, let own):
            "the replica belongs to another workload or trust domain (group \(group?.description ?? "none"),"
                + " local group \(own?.description ?? "none"))"
        }
    }
}

extension DeltaApplicationError: CustomStringConvertible {
    package var description: String {
        switch self {
        case .malformed(let error): "malformed change: \(error)"
        case .clock(.ahead(let milliseconds, let bound), let origin):
            "changes from replica \(origin) are \(milliseconds) ms ahead of this host's clock (limit"
                + " \(bound) ms): check the clocks of both hosts; the changes will be delivered once this"
                + " host's clock is close enough"
        case .early(let origin, let from):
            "change \(from) of replica \(origin) depends on missing changes; it will be sent again"
        case .tooManyReplicas(let replica):
            "replica \(replica) would exceed the limit of \(Limits.storeReplicasMaximum) replicas: remove"
                + " lost replicas with CRDT.FORGET"
        case .impostor(let replica):
            "the peer has this replica's name, \(replica), or has changes under that name that are unknown"
                + " here: if this directory was copied, remove the file `replica` from one copy to give it a"
                + " new name; a replica whose disk was rolled back starts a new epoch automatically"
        case .sealed(let replica):
            "replica \(replica) was removed, and its changes differ from those the other replicas agreed on:"
                + " restart it to start a new epoch"
        case .gone(let replica):
            "replica \(replica) was or may have been removed, and this replica no longer knows which of its"
                + " changes were deleted since; if this persists, rewrite its data with mesh state export on"
                + " its host and mesh state import --anew"
        case .disputedEnd(let replica):
            "the peer and this replica have different numbers of changes from the departed replica \(replica);"
                + " fetching the peer's state to merge them"
        }
    }
}

extension PossiblyDeletedValues: CustomStringConvertible {
    package var description: String {
        let names: [String] = keys.map {
            String(decoding: $0.bytes.prefix(100), as: UTF8.self).debugDescription
        }
        return
            "kept values from the departed replica \(origin) that the other replicas either never received or have"
            + " deleted since; all replicas now get them, so check \(keyCount) \(keyCount == 1 ? "key" : "keys"): "
            + (names + (keyCount > keys.count ? ["…"] : [])).joined(separator: ", ")
    }
}

extension ClockSkewError: CustomStringConvertible {
    package var description: String {
        switch self {
        case .ahead(let milliseconds, let bound):
            "a timestamp is \(milliseconds) ms ahead of this host's clock (limit \(bound) ms): fix the clock"
        }
    }
}

extension CompactDecodingError: CustomStringConvertible {
    package var description: String {
        switch self {
        case .truncated(let offset): "truncated at byte \(offset)"
        case .notCanonical(let offset): "non-canonical encoding at byte \(offset)"
        case .unknown(let what, let value): "unknown \(what) \(value)"
        case .tooLarge(let what, let count): "\(what) too large: \(count)"
        }
    }
}
