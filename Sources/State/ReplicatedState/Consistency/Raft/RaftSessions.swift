// Client sessions: the requests that have run, so that none runs twice.
//
// Theory of operation
//
//   A replica sends its clients' requests to the leader, and again when no answer comes. The entry that a request
//   leaves holds its ID and its answer, so every replica knows from the log alone what has run, and what was
//   answered. Numbers run without a gap: a request that comes before its forerunner is dropped, and comes again.
//   An answer is kept until the replica that asked says that it has it, or that nobody wants it.

struct RaftSessions: Hashable {
    struct Row: Hashable {
        var node: RaftNodeID
        var incarnation: UInt64
        /// Answers start after this number.
        var settled: UInt64
        var answers: [[UInt8]]

        var last: UInt64 { settled + UInt64(answers.count) }
    }

    enum Status: Equatable {
        /// A new request, which runs.
        case next
        case answered([UInt8])
        /// The request is from an earlier incarnation, already settled, or too early.
        case dropped
    }

    /// Sorted by node.
    var rows: [Row] = []

    func status(of requestID: RaftRequestID) -> Status {
        guard let row = rows.first(where: { $0.node == requestID.node }),
            row.incarnation >= requestID.incarnation
        else {
            return requestID.number == requestID.settled + 1 ? .next : .dropped
        }
        guard row.incarnation == requestID.incarnation, requestID.number > row.settled else {
            return .dropped
        }
        if requestID.number <= row.last {
            return .answered(row.answers[Int(requestID.number - row.settled - 1)])
        }
        return requestID.number == max(row.last, requestID.settled) + 1 ? .next : .dropped
    }

    /// Drops the sessions of replicas that have left, since they don't return under the same ID.
    mutating func keep(_ nodes: [RaftNodeID]) { rows.removeAll { !nodes.contains($0.node) } }

    /// False: it has run before.
    @discardableResult
    mutating func add(_ requestID: RaftRequestID, answer: [UInt8]) -> Bool {
        guard status(of: requestID) == .next else { return false }
        let offset = rows.firstIndex { $0.node >= requestID.node } ?? rows.count
        if offset == rows.count || rows[offset].node != requestID.node {
            rows.insert(
                Row(
                    node: requestID.node, incarnation: requestID.incarnation, settled: requestID.settled,
                    answers: []), at: offset)
        } else if rows[offset].incarnation != requestID.incarnation {
            rows[offset] = Row(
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
