// A follower's requests while the leader runs a long script.
//
// The leader says so after a moment. The follower then keeps new requests back, since one that has left may run, and so can't be
// refused. They go to the leader when the script ends, or are answered BUSY once it has run for `scriptBusyDuration`.

import Primitives

struct BusyLeader {
    let node: RaftNodeID
    /// From when requests are refused.
    var refusesAt: MonotonicTime
    /// The notice of the script's end may be lost, so each notice counts for a second alone.
    var endsAt: MonotonicTime
    var held: [GroupAsking] = []
}

extension GroupKeepalive {
    /// A leader's notices that its scripts have run for this long; nil: they have ended.
    package func notices(ofScripts duration: MonotonicTime.Duration?) -> [(to: InstanceID, message: [UInt8])]
    {
        guard isLeading else { return [] }
        var message: [UInt8] = [StrongReplica.Message.busy]
        if let duration { message.appendBigEndian(UInt32(clamping: duration.milliseconds)) }
        return peers.map { ($0, message) }
    }
}

extension StrongReplica {
    mutating func take(busy message: [UInt8], from peerIndex: Int, at now: Now) {
        guard let node = peers[peerIndex].node, node == core?.leader else { return }
        guard message.count >= 5 else {
            busyLeader?.endsAt = now.monotonic
            return
        }
        let duration: UInt64 = message[1..<5].reduce(0) { $0 << 8 | UInt64($1) }
        let limit: UInt64 = Limits.scriptBusyDuration.milliseconds
        busyLeader = BusyLeader(
            node: node, refusesAt: now.monotonic + .milliseconds(limit - min(limit, duration)),
            endsAt: now.monotonic + .seconds(1), held: busyLeader?.held ?? [])
    }

    /// The requests that may go to the leader now.
    mutating func passing(_ askings: [GroupAsking], at now: Now) -> [GroupAsking] {
        guard let busy = busyLeader else { return askings }
        guard now.monotonic < busy.endsAt, busy.node == core?.leader else {
            busyLeader = nil
            return busy.held + askings
        }
        guard busy.refusesAt <= now.monotonic else {
            busyLeader?.held += askings
            return []
        }
        // A read changes nothing, so one that has left can be refused too.
        let clients: [ClientID] =
            reading.sorted { $0.key < $1.key }.flatMap(\.value) + (busy.held + askings).map(\.client)
        busyLeader?.held = []
        reading = [:]
        for client in clients { server.refuse(client, WaitingClients.refusal) }
        return []
    }

    func nextBusyDeadline(at now: Now) -> MonotonicTime? {
        busyLeader.map { now.monotonic < $0.refusesAt ? min($0.refusesAt, $0.endsAt) : $0.endsAt }
    }
}

extension GroupAsking {
    var client: ClientID {
        switch self {
        case .read(let client), .calls(let client, _): client
        }
    }
}
