/// Says whether a history of one object could have happened one operation after the other, each at some moment between
/// its call and its end.
///
/// Theory of operation
///
///   The search of Wing and Gong (1993) as Lowe has made it fast (2017): calls and ends stand in one list, in the order of
///   time. An operation that was called before the first end may come next. Where its answer fits the state it is lifted
///   out and the search begins again at the front; where an end is met whose operation hasn't been placed, the last
///   choice was wrong. A set of operations with a state that was reached before isn't tried again.
package struct Linearizability<State: Hashable, Action> {
    package struct Operation {
        package var call: Int
        /// `Int.max`: whether it has happened isn't known.
        package var end: Int
        package var action: Action

        package init(call: Int, end: Int, _ action: Action) {
            self.call = call
            self.end = end
            self.action = action
        }
    }

    private struct Situation: Hashable {
        var placed: [UInt64]
        var state: State
    }

    private let initial: State
    private let step: (State, Action) -> State?

    /// - Parameter step: the state after an action with its answer; nil: it can't be answered so.
    package init(initial: State, step: @escaping (State, Action) -> State?) {
        self.initial = initial
        self.step = step
    }

    package func holds(for operations: [Operation]) -> Bool {
        var list = CallList(operations.map { ($0.call, $0.end) })
        var situation = Situation(
            placed: Array(repeating: 0, count: operations.count / 64 + 1), state: initial)
        var known: Set<Situation> = []
        var choices: [(node: Int, state: State)] = []
        var node = list.first
        while let current = node {
            if let operation = list.call(at: current) {
                var next = situation
                next.placed[operation / 64] |= 1 << UInt64(operation % 64)
                if let state = step(situation.state, operations[operation].action) {
                    next.state = state
                    if known.insert(next).inserted {
                        choices.append((current, situation.state))
                        situation = next
                        list.lift(current)
                        node = list.first
                        continue
                    }
                }
                node = list.next(after: current)
            } else {
                guard let (last, state) = choices.popLast(), let operation = list.call(at: last) else {
                    return false
                }
                situation.placed[operation / 64] &= ~(1 << UInt64(operation % 64))
                situation.state = state
                list.restore(last)
                node = list.next(after: last)
            }
        }
        return true
    }
}

/// Calls and ends of operations in the order of time, in a list from which pairs are lifted and put back.
private struct CallList {
    /// By node; node 0 is the list's sentinel.
    private var next: [Int]
    private var previous: [Int]
    private var operation: [Int]
    private var isCall: [Bool]
    /// The node of an operation's end.
    private var end: [Int]

    init(_ durations: [(call: Int, end: Int)]) {
        var moments: [(time: Int, isEnd: Bool, operation: Int)] = []
        for (index, duration) in durations.enumerated() {
            moments.append((duration.call, false, index))
            moments.append((duration.end, true, index))
        }
        moments.sort { ($0.time, $0.isEnd ? 1 : 0, $0.operation) < ($1.time, $1.isEnd ? 1 : 0, $1.operation) }
        let count = moments.count + 1
        next = (0..<count).map { ($0 + 1) % count }
        previous = (0..<count).map { ($0 + count - 1) % count }
        operation = [-1] + moments.map(\.operation)
        isCall = [false] + moments.map { !$0.isEnd }
        end = Array(repeating: 0, count: durations.count)
        for (index, moment) in moments.enumerated() where moment.isEnd { end[moment.operation] = index + 1 }
    }

    var first: Int? { next(after: 0) }
    func next(after node: Int) -> Int? { next[node] == 0 ? nil : next[node] }
    func call(at node: Int) -> Int? { isCall[node] ? operation[node] : nil }

    mutating func lift(_ call: Int) {
        for node in [call, end[operation[call]]] {
            next[previous[node]] = next[node]
            previous[next[node]] = previous[node]
        }
    }

    mutating func restore(_ call: Int) {
        for node in [end[operation[call]], call] {
            next[previous[node]] = node
            previous[next[node]] = node
        }
    }
}
