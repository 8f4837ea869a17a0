import Primitives
import SeededInput

@testable import Rendezvous

/// Nodes of the DHT on a simulated internet: datagrams take some time, some are lost, and some nodes lie.
struct TableWorld {
    enum Character { case honest, silent, liar }

    struct Member {
        var node: DHTNode
        var endpoint: DHTEndpoint
        var character = Character.honest
    }

    private struct Event {
        let time: MonotonicTime
        let from: DHTEndpoint
        let to: DHTEndpoint
        let datagram: [UInt8]
    }

    private(set) var members: [Member] = []
    private var byPlace: [DHTEndpoint: Int] = [:]
    private var events: [UInt64: [Event]] = [:]
    private var order: [UInt64] = []
    private(set) var now = MonotonicTime(nanoseconds: 0)
    var numbers: SeededNumbers
    /// Lost datagrams per thousand.
    var loss = 0
    private(set) var found: [Int: [DHTKey: Set<DHTEndpoint>]] = [:]
    private(set) var ended: [Int: [(key: DHTKey, outcome: DHTNode.SearchOutcome, at: MonotonicTime)]] = [:]
    private(set) var sent: [Int: Int] = [:]

    init(seed: UInt64) { numbers = SeededNumbers(state: seed) }

    static func endpoint(_ number: Int, port: UInt16 = 6881) -> DHTEndpoint {
        // Public addresses, each in a network of its own.
        DHTEndpoint(compact: [
            UInt8(11 + number / 250), UInt8(number % 250), 7, 9, UInt8(port >> 8), UInt8(port & 255),
        ])!
    }

    mutating func add(serves: Bool = true, _ character: Character = .honest) -> Int {
        let endpoint = TableWorld.endpoint(members.count)
        let node = DHTNode(DHTKey(at: endpoint, using: &numbers), serves: serves, using: &numbers)
        members.append(Member(node: node, endpoint: endpoint, character: character))
        byPlace[endpoint] = members.count - 1
        return members.count - 1
    }

    /// Honest nodes that know each other as such a table's do.
    mutating func grow(to count: Int, _ characters: [Character] = [.honest]) {
        while members.count < count {
            let index = add(characters[members.count % characters.count])
            members[index].node.setBootstrapNodes(at: [members[0].endpoint, members[index / 2].endpoint])
            act(index) { $0.joinDHT(at: $1, using: &$2) }
            run(for: .milliseconds(200))
        }
        run(for: .seconds(60))
    }

    private mutating func add(_ character: Character) -> Int { add(serves: true, character) }

    mutating func act(
        _ index: Int, _ body: (inout DHTNode, MonotonicTime, inout SeededNumbers) -> [DHTNode.DHTEffect]
    ) {
        perform(index, body(&members[index].node, now, &numbers))
    }

    private mutating func perform(_ index: Int, _ effects: [DHTNode.DHTEffect]) {
        for effect in effects {
            switch effect {
            case .send(let datagram, let endpoint):
                sent[index, default: 0] += 1
                send(datagram, from: members[index].endpoint, to: endpoint)
            case .found(let endpoints, let key):
                found[index, default: [:]][key, default: []].formUnion(endpoints)
            case .ended(let key, let outcome): ended[index, default: []].append((key, outcome, now))
            }
        }
    }

    mutating func send(_ datagram: [UInt8], from: DHTEndpoint, to: DHTEndpoint) {
        guard numbers.below(1000) >= loss else { return }
        let millisecond = now.nanoseconds / 1_000_000 + 10 + UInt64(numbers.below(90))
        let event = Event(
            time: MonotonicTime(nanoseconds: millisecond * 1_000_000), from: from, to: to, datagram: datagram)
        events[millisecond, default: []].append(event)
    }

    mutating func run(for duration: MonotonicTime.Duration) {
        let end = now + duration
        while now < end {
            now = now + .milliseconds(1)
            for event in events.removeValue(forKey: now.nanoseconds / 1_000_000) ?? [] { deliver(event) }
            // Deadlines are looked at now and then, as by a busy host.
            guard now.nanoseconds / 1_000_000 % 50 == 0 else { continue }
            for index in members.indices {
                guard let next = members[index].node.nextDeadline, next <= now else { continue }
                act(index) { $0.handleTimers(at: $1, using: &$2) }
            }
        }
    }

    private mutating func deliver(_ event: Event) {
        guard let index = byPlace[event.to] else { return }
        switch members[index].character {
        case .silent: return
        case .liar: lie(index, event)
        case .honest:
            act(index) { $0.receive(event.datagram, from: event.from, at: $1, using: &$2) }
        }
    }

    /// Names nodes that don't exist, right beside the key, and made-up peers.
    private mutating func lie(_ index: Int, _ event: Event) {
        guard let message = DHTMessage(event.datagram), case .question(let question, _, _) = message.content
        else {
            return
        }
        var answer = DHTMessage.Response(members[index].node.key)
        if case .peers(let key) = question {
            var near = key.bytes
            for _ in 0..<DHTLimits.nodesOfAnswerMaximum {
                near[19] = UInt8(numbers.below(256))
                near[18] = UInt8(numbers.below(256))
                answer.nodes.append(
                    DHTContact(DHTKey(near)!, TableWorld.endpoint(5_000 + numbers.below(40_000))))
            }
            answer.peers = (0..<100).map { _ in TableWorld.endpoint(5_000 + numbers.below(40_000), port: 7400)
            }
            answer.token = [1]
        }
        send(
            DHTMessage(message.transaction, .answer(answer)).encoded(to: event.from), from: event.to,
            to: event.from)
    }

    mutating func move(_ index: Int) {
        byPlace[members[index].endpoint] = nil
        members[index].endpoint = TableWorld.endpoint(2_000 + index)
        byPlace[members[index].endpoint] = index
    }
}
