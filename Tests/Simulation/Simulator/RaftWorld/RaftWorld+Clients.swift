import Histories
import Primitives
import ReplicatedState

/// A client that sends its replica one request at a time.
struct RegisterClient {
    enum Waiting: Equatable {
        case request(UInt64)
        case read(UInt64)
    }

    let replica: Int
    var waiting: Waiting?
    /// The current operation's index in the history.
    var operation = 0
    var register = 0
    /// The last value that the client saw in each register.
    var seen = [UInt32](repeating: 0, count: Registers.count)
    /// Answers since the faults ended.
    var served = 0

    init(replica: Int) { self.replica = replica }
}

extension RaftWorld {
    private static let timeout: UInt64 = 1_200

    func act(_ index: Int) {
        guard !isQuiet, clients[index].waiting == nil else { return }
        let replica = replicas[clients[index].replica]
        guard replica.core != nil, !replica.isClosing else { return queue.add(.client(index), at: after(50)) }
        let register = Int(clientRandom.next() % UInt64(Registers.count))
        let kind = clientRandom.next() % 10
        clients[index].register = register
        if kind < 5 {
            lastRead += 1
            clients[index].waiting = .read(lastRead)
            clients[index].operation = history.call(register, .read(0))
            touch(replica.index) { $0.turn(at: $1) { core, _ in core.queueLinearizableRead(lastRead) } }
        } else {
            lastValue += 1
            let from = kind < 8 ? nil : clients[index].seen[register]
            let action: RegisterAction =
                from.map { .swap(from: $0, to: lastValue, found: $0) } ?? .write(lastValue)
            clients[index].operation = history.call(register, action)
            let request = Registers.request(register, from: from, to: lastValue)
            touch(replica.index) {
                $0.turn(at: $1) { core, _ in clients[index].waiting = .request(core.submitRequest(request)) }
            }
        }
        queue.add(.timeout(index, operation: clients[index].operation), at: after(RaftWorld.timeout))
    }

    func take(_ answer: [UInt8], _ number: UInt64, at replica: SimulatedRaft) {
        guard let index = client(.request(number), at: replica) else { return }
        let found = Registers.word(answer, at: 0)
        switch history.operations[clients[index].operation].action {
        case .swap(let from, let to, _): finish(index, .swap(from: from, to: to, found: found))
        case .write(let value): finish(index, .write(value))
        case .read: ledger.report("a read is answered as a request")
        }
    }

    func take(_ ids: [UInt64], at replica: SimulatedRaft) {
        for id in ids {
            guard let index = client(.read(id), at: replica) else { continue }
            finish(index, .read(replica.registers.values[clients[index].register]))
        }
    }

    private func client(_ waiting: RegisterClient.Waiting, at replica: SimulatedRaft) -> Int? {
        clients.firstIndex { $0.replica == replica.index && $0.waiting == waiting }
    }

    private func finish(_ index: Int, _ action: RegisterAction) {
        history.end(clients[index].operation, action)
        if let value = action.written ?? action.seen { clients[index].seen[clients[index].register] = value }
        clients[index].served += 1
        rest(index, clientRandom.next() % 120)
    }

    private func rest(_ index: Int, _ milliseconds: UInt64) {
        clients[index].waiting = nil
        queue.add(.client(index), at: after(milliseconds))
    }

    func giveUp(_ index: Int, _ operation: Int) {
        guard let waiting = clients[index].waiting, clients[index].operation == operation else { return }
        if case .request(let number) = waiting {
            touch(clients[index].replica) { $0.turn(at: $1) { core, _ in core.abandonRequest(number) } }
        }
        rest(index, 0)
    }

    func dropOperations(at replica: SimulatedRaft) {
        for index in clients.indices where clients[index].replica == replica.index {
            if clients[index].waiting != nil { rest(index, 50) }
        }
    }
}
