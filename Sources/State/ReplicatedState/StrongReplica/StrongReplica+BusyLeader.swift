// Handles a follower's requests while the leader runs a long script.
//
// The leader announces a long script after a moment. The follower then holds new requests back, because a request that has been
// sent may still run, and so can't be rejected. They are sent when the script ends, or are answered BUSY once it has run for
// `scriptBusyDuration`.

import Primitives

struct BusyLeaderState {
    let node: RaftNodeID
    /// The time from which requests are answered BUSY.
    var refusesAt: MonotonicTime
    /// When this follower stops treating the leader as busy with a script. Each of the leader's busy notices is valid for only a
    /// second, because the notice that the script has ended may be lost.
    var endsAt: MonotonicTime
    var held: [RaftClientRequest] = []
}

extension RaftKeepalive {
    /// Returns the messages with which the leader tells its followers that scripts have been running for `duration`. A nil
    /// `duration` means that the scripts have finished.
    package func scriptBusyMessages(scriptDuration duration: MonotonicTime.Duration?) -> [(
        to: InstanceID, message: [UInt8]
    )] {
        guard isLeading else { return [] }
        var message: [UInt8] = [StrongReplica.MessageKind.busy]
        if let duration { message.appendBigEndian(UInt32(clamping: duration.milliseconds)) }
        return peers.map { ($0, message) }
    }
}

extension StrongReplica {
    mutating func handleBusyNotice(_ message: [UInt8], from peerIndex: Int, at now: Now) {
        guard let node = peers[peerIndex].node, node == core?.leader else { return }
        guard message.count >= 5 else {
            busyLeader?.endsAt = now.monotonic
            return
        }
        let duration: UInt64 = message[1..<5].reduce(0) { $0 << 8 | UInt64($1) }
        let limit: UInt64 = Limits.scriptBusyDuration.milliseconds
        busyLeader = BusyLeaderState(
            node: node, refusesAt: now.monotonic + .milliseconds(limit - min(limit, duration)),
            endsAt: now.monotonic + .seconds(1), held: busyLeader?.held ?? [])
    }

    /// Returns the client requests that may be sent to the Raft leader now. While the leader runs a long script, requests are
    /// first held back, and later answered with a BUSY error.
    mutating func holdOrReleaseRequests(_ askings: [RaftClientRequest], at now: Now) -> [RaftClientRequest] {
        guard let busy = busyLeader else { return askings }
        guard now.monotonic < busy.endsAt, busy.node == core?.leader else {
            busyLeader = nil
            return busy.held + askings
        }
        guard busy.refusesAt <= now.monotonic else {
            busyLeader?.held += askings
            return []
        }
        // Also answer BUSY to the reads that were already sent to the leader. Rejecting a sent read is safe, because a read
        // changes nothing.
        let clients: [ClientID] =
            reading.sorted { $0.key < $1.key }.flatMap(\.value) + (busy.held + askings).map(\.client)
        busyLeader?.held = []
        reading = [:]
        for client in clients { server.failPendingRequests(client, ClientsWaitingForScript.refusal) }
        return []
    }

    func nextBusyLeaderDeadline(at now: Now) -> MonotonicTime? {
        busyLeader.map { now.monotonic < $0.refusesAt ? min($0.refusesAt, $0.endsAt) : $0.endsAt }
    }
}

extension RaftClientRequest {
    var client: ClientID {
        switch self {
        case .read(let client), .calls(let client, _): client
        }
    }
}
