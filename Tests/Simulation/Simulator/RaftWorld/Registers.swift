import Primitives
import ReplicatedState

/// The state of the world's replicas: a few numbers.
struct Registers: Equatable {
    static let count = 4
    var values: [UInt32] = Array(repeating: 0, count: Registers.count)

    /// A request's bytes: the register, what has to be there (nil: anything), and what is to be there.
    static func request(_ register: Int, from: UInt32?, to: UInt32) -> [UInt8] {
        var bytes: [UInt8] = [UInt8(register), from == nil ? 0 : 1]
        bytes.appendLittleEndian(from ?? 0)
        bytes.appendLittleEndian(to)
        return bytes
    }

    /// Changes nothing: what a request changes is applied with its entry.
    func run(_ request: [UInt8]) -> (changes: [UInt8], answer: [UInt8]) {
        let found = values[Int(request[0])]
        var answer: [UInt8] = []
        answer.appendLittleEndian(found)
        let isDone = request[1] == 0 || found == Registers.word(request, at: 2)
        return (isDone ? [request[0]] + request[6..<10] : [], answer)
    }

    mutating func apply(_ changes: [UInt8]) {
        if !changes.isEmpty { values[Int(changes[0])] = Registers.word(changes, at: 1) }
    }

    mutating func apply(_ entry: RaftEntry) {
        if case .changes(_, let changes, _) = entry.content { apply(changes) }
    }

    static func word(_ bytes: [UInt8], at offset: Int) -> UInt32 {
        bytes[offset..<offset + 4].reversed().reduce(0) { $0 << 8 | UInt32($1) }
    }

    var bytes: [UInt8] {
        var bytes: [UInt8] = []
        for value in values { bytes.appendLittleEndian(value) }
        // Padding, so that the snapshot takes several messages.
        return bytes + [UInt8](repeating: 7, count: 400)
    }

    init() {}
    init(_ bytes: [UInt8]) {
        if !bytes.isEmpty { values = (0..<Registers.count).map { Registers.word(bytes, at: $0 * 4) } }
    }
}
