// Histories of operations on registers, as simulations and tests with real programs record them.

/// A client's operation on a register, with its answer.
package enum RegisterAction: Hashable, Sendable {
    case read(UInt32)
    case write(UInt32)
    /// Writes `to` where it finds `from`, and says what it found.
    case swap(from: UInt32, to: UInt32, found: UInt32)

    static func step(_ state: UInt32, _ action: RegisterAction) -> UInt32? {
        switch action {
        case .read(let value): state == value ? state : nil
        case .write(let value): value
        case .swap(let from, let to, let found): state != found ? nil : found == from ? to : found
        }
    }

    /// The value written, if any.
    package var written: UInt32? {
        switch self {
        case .read: nil
        case .write(let value): value
        case .swap(let from, let to, let found): found == from ? to : nil
        }
    }

    /// The value read, if any.
    package var seen: UInt32? {
        switch self {
        case .read(let value), .swap(_, _, let value): value
        case .write: nil
        }
    }
}

/// The clients' operations, with their answers and times.
package struct RegisterHistory: Sendable {
    package struct Operation: Sendable {
        package var register: Int
        package var call: Int
        /// Nil: nobody knows whether it has happened.
        package var end: Int?
        /// A swap whose end is unknown counts as done.
        package var action: RegisterAction
    }

    package private(set) var operations: [Operation] = []
    private var moment = 0

    package init() {}

    package mutating func call(_ register: Int, _ action: RegisterAction) -> Int {
        moment += 1
        operations.append(Operation(register: register, call: moment, action: action))
        return operations.count - 1
    }

    package mutating func end(_ operation: Int, _ action: RegisterAction) {
        moment += 1
        operations[operation].end = moment
        operations[operation].action = action
    }

    /// Marks an operation as known not to have happened.
    package mutating func cancel(_ operation: Int) { operations[operation].action = .read(0) }

    package var answered: Int { operations.count { $0.end != nil } }

    /// Each value is written once. So an operation of unknown outcome has happened if a client saw its value, and before that
    /// read; a value that no client saw makes no difference.
    package var violation: String? {
        var ends = operations.map(\.end)
        var seenBy: [UInt32: Int] = [:]
        var isComplete = false
        while !isComplete {
            isComplete = true
            for (index, operation) in operations.enumerated() {
                if ends[index] == nil { ends[index] = operation.action.written.flatMap { seenBy[$0] } }
                guard let end = ends[index], let seen = operation.action.seen, end < seenBy[seen] ?? .max
                else {
                    continue
                }
                seenBy[seen] = end
                isComplete = false
            }
        }
        let checker = Linearizability(initial: UInt32(0), step: RegisterAction.step)
        for register in Set(operations.map(\.register)).sorted() {
            var known: [Linearizability<UInt32, RegisterAction>.Operation] = []
            for (operation, end) in zip(operations, ends) where operation.register == register {
                if let end { known.append(.init(call: operation.call, end: end, operation.action)) }
            }
            if !checker.holds(for: known) { return "register \(register)'s history isn't linearizable" }
        }
        return nil
    }
}
