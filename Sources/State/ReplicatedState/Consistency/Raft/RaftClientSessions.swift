// Client sessions: a record of the requests that have run, so that none runs twice.
//
// Theory of operation
//
//   A replica sends its clients' requests to the leader, and retries if no answer arrives. A request's log entry holds its ID and
//   its answer, so every replica knows from the log alone which requests have run and how they were answered. Request numbers are
//   consecutive: a request that arrives before its predecessor is dropped, and is retried later. An answer is retained until the
//   requesting replica reports that it has received or abandoned it.

struct RaftClientSessions: Hashable {
    struct ReplicaSession: Hashable {
        var node: RaftNodeID
        var incarnation: UInt64
        /// The highest request number whose answer is no longer needed. `answers[0]` is the answer to request `settled + 1`.
        var settled: UInt64
        var answers: [[UInt8]]

        var lastRequestNumber: UInt64 { settled + UInt64(answers.count) }
    }

    enum Status: Equatable {
        /// The request is the next in sequence, and should be run.
        case next
        case answered([UInt8])
        /// The request is ignored. Either the sending replica has restarted since, the request arrived out of order, or the
        /// answer is no longer needed.
        case dropped
    }

    /// The session of each replica, sorted by node ID.
    var rows: [ReplicaSession] = []

    func status(of requestID: RaftRequestID) -> Status {
        guard let row = rows.first(where: { $0.node == requestID.node }),
            row.incarnation >= requestID.incarnation
        else {
            return requestID.number == requestID.settled + 1 ? .next : .dropped
        }
        guard row.incarnation == requestID.incarnation, requestID.number > row.settled else {
            return .dropped
        }
        if requestID.number <= row.lastRequestNumber {
            return .answered(row.answers[Int(requestID.number - row.settled - 1)])
        }
        return requestID.number == max(row.lastRequestNumber, requestID.settled) + 1 ? .next : .dropped
    }

    /// Removes the sessions of all replicas except `nodes`. A removed replica that joins again gets a new session.
    mutating func removeSessions(except nodes: [RaftNodeID]) { rows.removeAll { !nodes.contains($0.node) } }

    /// Records a request and its answer. Returns false if the request isn't the next in sequence, for example because it has
    /// already run.
    @discardableResult
    mutating func recordRequest(_ requestID: RaftRequestID, answer: [UInt8]) -> Bool {
        guard status(of: requestID) == .next else { return false }
        let offset = rows.firstIndex { $0.node >= requestID.node } ?? rows.count
        if offset == rows.count || rows[offset].node != requestID.node {
            rows.insert(
                ReplicaSession(
                    node: requestID.node, incarnation: requestID.incarnation, settled: requestID.settled,
                    answers: []), at: offset)
        } else if rows[offset].incarnation != requestID.incarnation {
            rows[offset] = ReplicaSession(
                node: requestID.node, incarnation: requestID.incarnation, settled: requestID.settled,
                answers: [])
        }
        if requestID.settled > rows[offset].settled {
            let settled = min(Int(requestID.settled - rows[offset].settled), rows[offset].answers.count)
            rows[offset].answers.removeFirst(settled)
            rows[offset].settled = requestID.settled
        }
        rows[offset].answers.append(answer)
        return true
    }
}
