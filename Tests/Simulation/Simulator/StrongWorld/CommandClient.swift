import Histories
import Primitives
import ReplicatedState

/// A client that sends its replica one request at a time.
struct CommandClient {
    enum Doing: Equatable {
        case read(Int)
        case write(Int, UInt32)
        /// The client watches the register, and has seen nothing yet.
        case watch(Int)
        case swap(Int, from: UInt32, to: UInt32)
        case count(past: Int)
        case push(Int)
        case pop
    }

    let replica: Int
    var connection: ClientID?
    var waiting: Doing?
    /// The current operation's index in the registers' history.
    var operation = 0
    var turn = 0
    /// Answers since the faults ended.
    var served = 0

    init(replica: Int) { self.replica = replica }
}

/// The answers that clients have received.
struct CommandRecord {
    var registers = RegisterHistory()
    var lastValue: UInt32 = 0
    /// The highest count that was answered, how many were, and how many may have been besides.
    var (highest, counted, uncertainCounts) = (0, 0, 0)
    var pushed: Set<Int> = []
    var popped: Set<Int> = []
    var (lastElement, uncertainPops) = (0, 0)
    var counter = 0
    var answered = 0

    func violation(list: [Int]) -> String? {
        if let violation = registers.violation { return violation }
        guard counter >= counted, counter <= counted + uncertainCounts else {
            return
                "\(counted) counts were answered, \(uncertainCounts) weren't, and the counter says \(counter)"
        }
        if let twice = list.first(where: { popped.contains($0) }) {
            return "element \(twice) was taken and is there"
        }
        let lost = pushed.subtracting(popped).subtracting(list)
        guard lost.count <= uncertainPops else { return "elements are lost: \(lost.sorted())" }
        return nil
    }
}

extension StrongWorld {
    func act(_ index: Int) {
        guard !isQuiet, clients[index].waiting == nil else { return }
        let replica = replicas[clients[index].replica]
        guard replica.isRunning else { return queue.add(.client(index), at: after(50)) }
        if clients[index].connection == nil { clients[index].connection = replica.connect(at: now) }
        let register = Int(clientRandom.next() % UInt64(Registers.count))
        switch clientRandom.next() % 12 {
        case 0..<4:
            clients[index].operation = record.registers.call(register, .read(0))
            ask(index, .read(register), [["GET", "r\(register)"]])
        case 4..<6:
            record.lastValue += 1
            clients[index].operation = record.registers.call(register, .write(record.lastValue))
            ask(index, .write(register, record.lastValue), [["SET", "r\(register)", "\(record.lastValue)"]])
        case 6..<8: ask(index, .watch(register), [["WATCH", "r\(register)"], ["GET", "r\(register)"]])
        case 8: ask(index, .count(past: record.highest), [["INCR", "count"]])
        case 9, 10:
            record.lastElement += 1
            let element = String(record.lastElement)
            ask(
                index, .push(record.lastElement),
                [["RPUSH", "list", element], ["SET", "e\(element)", "x", "PX", "300"]])
        default: ask(index, .pop, [["BLPOP", "list", "0.3"]])
        }
    }

    private func ask(_ index: Int, _ doing: CommandClient.Doing, _ requests: [[String]]) {
        guard let connection = clients[index].connection else { return }
        clients[index].waiting = doing
        clients[index].turn += 1
        queue.add(.timeout(index, turn: clients[index].turn), at: after(2_500))
        touch(clients[index].replica) { $0.send(requests, from: connection, at: $1) }
    }

    func takeReplies(at replica: SimulatedStrong) {
        for index in clients.indices where clients[index].replica == replica.index {
            guard let connection = clients[index].connection, let doing = clients[index].waiting else {
                continue
            }
            if let bytes = replica.replies[connection],
                let answer = SimpleReply.all(bytes, count: doing.answers)
            {
                replica.forgetReplies(connection)
                take(answer, doing, index)
            } else if replica.closed.contains(connection) {
                lose(index)
            }
        }
    }

    private func take(_ answer: [SimpleReply], _ doing: CommandClient.Doing, _ index: Int) {
        record.answered += 1
        clients[index].waiting = nil
        clients[index].served += 1
        let operation = clients[index].operation
        switch doing {
        case .read: record.registers.end(operation, .read(UInt32(answer[0].text ?? "0") ?? 0))
        case .write(_, let value): record.registers.end(operation, .write(value))
        case .watch(let register):
            let from = UInt32(answer[1].text ?? "0") ?? 0
            record.lastValue += 1
            let value = record.lastValue
            clients[index].operation = record.registers.call(
                register, .swap(from: from, to: value, found: from))
            return ask(
                index, .swap(register, from: from, to: value),
                [["MULTI"], ["SET", "r\(register)", "\(value)"], ["EXEC"]])
        case .swap(_, let from, let to):
            if answer[2].isNull {
                record.registers.cancel(operation)
            } else {
                record.registers.end(operation, .swap(from: from, to: to, found: from))
            }
        case .count(let past):
            let count = Int(answer[0].text ?? "") ?? 0
            if count <= past { report("the counter says \(count), and has said \(past) before") }
            record.highest = max(record.highest, count)
            record.counted += 1
        case .push(let element): record.pushed.insert(element)
        case .pop:
            if let element = answer[0].parts.last?.text.flatMap({ Int($0) }),
                !record.popped.insert(element).inserted
            {
                report("element \(element) was taken twice")
            }
        }
        queue.add(.client(index), at: after(clientRandom.next() % 100))
    }

    /// Drops a client's connection; the outcome of its pending request is unknown.
    private func lose(_ index: Int) {
        clients[index].connection = nil
        guard let doing = clients[index].waiting else { return }
        clients[index].waiting = nil
        switch doing {
        case .count: record.uncertainCounts += 1
        case .pop: record.uncertainPops += 1
        default: break
        }
        queue.add(.client(index), at: after(50))
    }

    func loseClients(of replica: Int) {
        for index in clients.indices where clients[index].replica == replica { lose(index) }
    }

    func giveUp(_ index: Int, _ turn: Int) {
        guard clients[index].turn == turn, clients[index].waiting != nil else { return }
        let connection = clients[index].connection
        lose(index)
        if let connection { touch(clients[index].replica) { $0.hangUp(connection, at: $1) } }
    }

    /// The list's final contents; the counter goes into the record.
    func list() -> [Int] {
        let answer = ask(0, [["GET", "count"], ["LRANGE", "list", "0", "-1"]])
        record.counter = Int(answer?[0].text ?? "0") ?? 0
        return answer?[1].parts.compactMap { $0.text.flatMap { Int($0) } } ?? []
    }

    /// A replica's answers to a new client; nil if they don't come within `events` events.
    func ask(_ index: Int, _ requests: [[String]], events: Int = 2_000) -> [SimpleReply]? {
        guard let connection = replicas[index].connect(at: now) else { return nil }
        touch(index) { $0.send(requests, from: connection, at: $1) }
        for _ in 0..<events {
            guard let (time, event) = queue.popFirst() else { break }
            now = max(now, time)
            deliver(event, due: time)
            let answer = replicas[index].replies[connection].flatMap {
                SimpleReply.all($0, count: requests.count)
            }
            if let answer { return answer }
        }
        return nil
    }
}

extension CommandClient.Doing {
    fileprivate var answers: Int {
        switch self {
        case .read, .write, .count, .pop: 1
        case .watch, .push: 2
        case .swap: 3
        }
    }
}

/// A reply of RESP2, as far as the world's clients need it.
struct SimpleReply {
    var text: String?
    var parts: [SimpleReply] = []
    var isNull = false

    /// Nil until all `count` replies have arrived.
    static func all(_ bytes: [UInt8], count: Int) -> [SimpleReply]? {
        var offset = 0
        var replies: [SimpleReply] = []
        for _ in 0..<count {
            guard let reply = one(bytes, &offset) else { return nil }
            replies.append(reply)
        }
        return replies
    }

    private static func one(_ bytes: [UInt8], _ offset: inout Int) -> SimpleReply? {
        guard let end = bytes[offset...].firstIndex(of: 13), end + 1 < bytes.count else { return nil }
        let kind = bytes[offset]
        let line = String(decoding: bytes[offset + 1..<end], as: UTF8.self)
        offset = end + 2
        let count = Int(line) ?? 0
        switch kind {
        case UInt8(ascii: "$") where count >= 0:
            guard offset + count + 2 <= bytes.count else { return nil }
            defer { offset += count + 2 }
            return SimpleReply(text: String(decoding: bytes[offset..<offset + count], as: UTF8.self))
        case UInt8(ascii: "*") where count >= 0:
            var reply = SimpleReply()
            for _ in 0..<count {
                guard let part = one(bytes, &offset) else { return nil }
                reply.parts.append(part)
            }
            return reply
        case UInt8(ascii: "$"), UInt8(ascii: "*"): return SimpleReply(isNull: true)
        default: return SimpleReply(text: line)
        }
    }
}
