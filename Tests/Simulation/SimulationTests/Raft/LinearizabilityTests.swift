import Corpus
import Foundation
import Histories
import Simulator
import Testing

/// The checker of histories, against histories whose verdict is known.
@Suite("Linearizability of histories")
struct LinearizabilityTests {
    typealias History<State: Hashable, Action> = [Linearizability<State, Action>.Operation]

    private static let corpus: URL? = Corpus.find("linearizability", for: "known histories")

    private static func lines(_ file: String) throws -> [Substring] {
        guard let corpus else { return [] }
        let text = try String(contentsOf: corpus.appendingPathComponent(file), encoding: .utf8)
        return text.split(separator: "\n")
    }

    // MARK: One register with compare and swap, recorded by Jepsen

    private enum Register {
        case read(Int?)
        case write(Int)
        /// Nil: whether the swap found its expected value is unknown.
        case swap(Int, Int, isDone: Bool?)

        static func step(_ state: Int?, _ action: Register) -> Int?? {
            switch action {
            case .read(let value): return state == value ? .some(state) : nil
            case .write(let value): return .some(value)
            case .swap(let from, let to, let isDone):
                if let isDone, isDone != (state == from) { return nil }
                return .some(state == from ? to : state)
            }
        }
    }

    private static func register(_ lines: [Substring]) -> History<Int?, Register> {
        var operations: History<Int?, Register> = []
        var open: [Substring: Int] = [:]
        for (moment, line) in lines.enumerated() {
            let fields = line.split(separator: "\t")
            guard fields.count == 4, let process = fields[0].split(separator: " ").last else { continue }
            let numbers = fields[3].split { !$0.isNumber }.compactMap { Int($0) }
            if fields[1] == ":invoke" {
                let action: Register =
                    switch fields[2] {
                    case ":read": .read(nil)
                    case ":write": .write(numbers[0])
                    default: .swap(numbers[0], numbers[1], isDone: nil)
                    }
                open[process] = operations.count
                operations.append(.init(call: moment, end: .max, action))
                continue
            }
            guard let index = open.removeValue(forKey: process), fields[1] != ":info" else { continue }
            operations[index].end = moment
            switch operations[index].action {
            case .read: operations[index].action = .read(numbers.first)
            case .write: break
            case .swap(let from, let to, _):
                operations[index].action = .swap(from, to, isDone: fields[1] == ":ok")
            }
        }
        return operations
    }

    @Test("every register's history has the verdict that is known")
    func registers() throws {
        guard Self.corpus != nil else { return }
        let verdicts = try Self.lines("verdicts.tsv").map { $0.split(separator: "\t") }
        #expect(verdicts.count > 50)
        for verdict in verdicts {
            let history = Self.register(try Self.lines(String(verdict[0])))
            let holds = Linearizability(initial: Int?.none, step: Register.step).holds(for: history)
            #expect(holds == (verdict[1] == "linearizable"), "\(verdict[0])")
        }
    }

    // MARK: Strings that grow

    private enum Text {
        case get(String)
        case put(String)
        case append(String)

        static func step(_ state: String, _ action: Text) -> String? {
            switch action {
            case .get(let value): state == value ? state : nil
            case .put(let value): value
            case .append(let value): state + value
            }
        }
    }

    private static func texts(_ lines: [Substring]) throws -> [String: History<String, Text>] {
        let form = #/:process (\d+), :type :(\w+), :f :(\w+), :key "(.*)", :value (?:nil|"(.*)")\}/#
        var histories: [String: History<String, Text>] = [:]
        var open: [Substring: (key: String, index: Int)] = [:]
        for (moment, line) in lines.enumerated() {
            let (_, process, type, kind, key, value) = try #require(line.firstMatch(of: form)).output
            let text = String(value ?? "")
            if type == "invoke" {
                let action: Text = kind == "get" ? .get("") : kind == "put" ? .put(text) : .append(text)
                open[process] = (String(key), histories[String(key), default: []].count)
                histories[String(key), default: []].append(.init(call: moment, end: .max, action))
            } else {
                guard let (key, index) = open.removeValue(forKey: process) else { continue }
                histories[key]?[index].end = moment
                if kind == "get" { histories[key]?[index].action = .get(text) }
            }
        }
        return histories
    }

    @Test(
        "every store's history has the verdict that is known, key by key",
        arguments: ["kv-c01-ok", "kv-c01-bad", "kv-c10-ok", "kv-c10-bad"])
    func stores(_ name: String) throws {
        guard Self.corpus != nil else { return }
        let histories = try Self.texts(Self.lines("\(name).txt"))
        let holds = histories.values.allSatisfy {
            Linearizability(initial: "", step: Text.step).holds(for: $0)
        }
        #expect(holds == name.hasSuffix("ok"))
    }

    // MARK: Of our own

    @Test("an operation with an unknown outcome may take effect at any time after its call")
    func unknown() {
        let checker = Linearizability(initial: Int?.none, step: Register.step)
        let lost = Linearizability<Int?, Register>.Operation(call: 0, end: .max, .write(1))
        #expect(
            checker.holds(for: [lost, .init(call: 1, end: 2, .read(nil)), .init(call: 3, end: 4, .read(1))]))
        #expect(
            !checker.holds(for: [lost, .init(call: 1, end: 2, .read(1)), .init(call: 3, end: 4, .read(nil))]))
        #expect(!checker.holds(for: [.init(call: 0, end: 1, .write(1)), .init(call: 2, end: 3, .read(nil))]))
    }
}
