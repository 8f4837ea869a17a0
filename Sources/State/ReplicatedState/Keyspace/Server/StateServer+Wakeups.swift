// Under `consistency: strong`, wakes blocked clients by sending their requests to the leader again.
//
// Theory of operation
//
// When a client adds an element, Redis serves a blocked client before the next command runs. Here, serving the blocked client
// takes another request to the leader. So the reply to the adding client is held until the blocked clients of the same replica
// have been answered. After that reply, no client sees the popped element. A blocked client on another replica pops the element a
// moment later.

import Primitives

struct BlockedClientWakeups {
    struct WokenClient {
        let database: Int
        let keys: [ByteString]
        /// The consumer group of XREADGROUP.
        let group: ByteString?
    }

    struct DeferredLeaderReply {
        let client: ClientID
        let answer: ForwardedCallsReply
        var waiters: [ClientID]
        /// How many more times this reply may be delayed because an unblocked BLMOVE has in turn unblocked another client.
        var moves = 16
    }

    /// The woken clients, each with the keys that it was blocked on. These clients' requests are being sent to the leader again.
    /// Results must not depend on this dictionary's iteration order.
    var woken: [ClientID: WokenClient] = [:]
    var held: [DeferredLeaderReply] = []
}

extension StateServer {
    /// Returns how many clients blocked on `key` for this type or consumer group could be served now.
    func servableBlockedClientCount(
        of key: ByteString, in database: Int, _ kind: Value.Kind, _ group: ByteString?, atMost most: Int = 1
    ) -> Int {
        let value = keyspace.databases[database].items[key]?.value
        guard let group else { return value?.kind == kind ? value?.servableElementCount ?? 0 : 0 }
        // If the stream or group was deleted, wake all blocked clients so that they get the error.
        guard case .stream(let stream)? = value, let found = stream.consumerGroup(named: group) else {
            return .max
        }
        return stream.undeliveredIndices(for: found, atMost: most).count
    }

    /// Sends a blocked client's command, such as BLPOP, to the Raft leader again, because the element that the client waits for
    /// exists or recently existed.
    mutating func retryBlockedRequest(_ client: StateClient) {
        guard let blocked = client.blocked, case .ask(_, let group) = blocked.wait.purpose else { return }
        wakeups.woken[client.id] = BlockedClientWakeups.WokenClient(
            database: blocked.database, keys: blocked.wait.keys, group: group)
        removeFromWaitQueues(client)
        enqueueClientForRaftSubmission(client)
    }

    /// Delivers the Raft leader's answer to a client. The request's changes must already be committed and applied locally. If the
    /// request woke blocked clients, the answer is held until the woken clients have been served.
    package mutating func deliverOrDeferLeaderReply(
        to id: ClientID, reply answer: ForwardedCallsReply, now: Now
    ) {
        setTime(now)
        if wakeups.woken.isEmpty {
            deliverLeaderReply(answer, to: id)
        } else if let woken = wakeups.woken[id] {
            deliverReplyToWokenClient(id, wakeup: woken, reply: answer)
        } else {
            let waiters = wokenClients(blockedOnKeysIn: argumentsOfInFlightRequests(of: id))
            guard waiters.isEmpty else {
                return wakeups.held.append(
                    BlockedClientWakeups.DeferredLeaderReply(client: id, answer: answer, waiters: waiters))
            }
            deliverLeaderReply(answer, to: id)
        }
        processWokenClients()
    }

    private mutating func deliverReplyToWokenClient(
        _ id: ClientID, wakeup woken: BlockedClientWakeups.WokenClient, reply given: ForwardedCallsReply
    ) {
        var answer = given
        if let group = woken.group, answer.replies.first?.first == UInt8(ascii: "-") {
            for key in woken.keys {
                guard
                    let loss = keyspace.deletedStreamOrGroupError(
                        group: group, key: key, database: woken.database)
                else {
                    continue
                }
                answer.replies[0] = [UInt8(ascii: "-")] + loss.text.bytes + [13, 10]
            }
        }
        let words = argumentsOfInFlightRequests(of: id)
        let moves =
            answer.waiting == nil && words.count > 2
            && (words[0].equalsKeyword("blmove") || words[0].equalsKeyword("brpoplpush"))
        wakeups.woken[id] = nil
        deliverLeaderReply(answer, to: id)
        finishWakeupAndReleaseReplies(
            woken, of: id, nextWaiters: moves ? wokenClients(blockedOnKeysIn: [words[2]]) : [])
    }

    /// Cancels a client's wakeup, because it has disconnected or its request didn't go to the leader.
    mutating func cancelWakeup(of id: ClientID) {
        if let woken = wakeups.woken.removeValue(forKey: id) {
            finishWakeupAndReleaseReplies(woken, of: id, nextWaiters: [])
        }
    }

    /// Finishes unblocking a client. Offers any elements that the client didn't consume to the next blocked clients. Then sends
    /// the replies to other clients that were delayed until this client was served.
    private mutating func finishWakeupAndReleaseReplies(
        _ woken: BlockedClientWakeups.WokenClient, of id: ClientID, nextWaiters next: [ClientID]
    ) {
        for key in woken.keys { keyspace.ready.append((woken.database, key)) }
        serveBlockedClients()
        var free: [BlockedClientWakeups.DeferredLeaderReply] = []
        wakeups.held = wakeups.held.compactMap { held in
            guard held.waiters.contains(id) else { return held }
            var held = held
            held.waiters.removeAll { $0 == id }
            if !next.isEmpty, held.moves > 0 {
                (held.waiters, held.moves) = (held.waiters + next, held.moves - 1)
            }
            if held.waiters.isEmpty { free.append(held) }
            return held.waiters.isEmpty ? nil : held
        }
        for held in free { deliverLeaderReply(held.answer, to: held.client) }
    }

    /// Returns all arguments of the client's in-flight requests.
    private func argumentsOfInFlightRequests(of id: ClientID) -> [ByteString] {
        guard let client = clients[id], case .sent(let count) = client.asking else { return [] }
        return client.postponed.prefix(count).flatMap(\.words)
            + (client.transaction?.calls.flatMap(\.arguments) ?? [])
    }

    private func wokenClients(blockedOnKeysIn words: [ByteString]) -> [ClientID] {
        let named = Set(words)
        return wakeups.woken.filter { $0.value.keys.contains(where: named.contains) }.map(\.key).sorted()
    }

    /// Returns whether a write may unblock a client of this replica, such as one in BLPOP. If so, reads that are pipelined after
    /// the write wait for the write's answer.
    func writeMayUnblockLocalClient(_ call: PostponedCall, inDatabase database: Int) -> Bool {
        guard call.way == .leader, !keyspace.databases[database].waiting.isEmpty else { return false }
        return call.words.dropFirst().contains { keyspace.databases[database].waiting.index(of: $0) != nil }
    }
}
