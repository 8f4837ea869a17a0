// A DHT node for one address family. It finds the peers that are announced under a key, and announces this host under that key.
//
// Theory of operation
//
//   search ──▶ queries to ever closer nodes ──▶ peers that they return (found)
//                                          └──▶ the closest nodes get the announcement ──▶ ended
//
//   Each query has an unguessable transaction id, and a response is accepted only if it has that id and comes from the queried
//   endpoint. All other input is dropped, unless this node serves others. A domain's hosts run read-only nodes, and flag that in
//   their queries, so that no other node relies on them.
//
//   The time and random numbers are passed in, and the messages to send are returned.

import Primitives

package struct DHTNode: Sendable {
    package enum DHTEffect: Hashable, Sendable {
        case send([UInt8], to: DHTEndpoint)
        /// A DHT node's response has listed these endpoints as the peers that are announced under the key `under`.
        case found([DHTEndpoint], under: DHTKey)
        case ended(DHTKey, SearchOutcome)
    }

    package struct SearchOutcome: Hashable, Sendable {
        package var asked = 0
        package var answered = 0
        /// The number of nodes that accepted the announcement.
        package var kept = 0

        package init(asked: Int = 0, answered: Int = 0, kept: Int = 0) {
            self.asked = asked
            self.answered = answered
            self.kept = kept
        }
    }

    private enum QueryPurpose: Hashable {
        case search(DHTKey)
        case announcement(DHTKey)
        /// A ping to check that a node that sent a query is reachable.
        case acquaintance
    }

    private struct PendingQuery {
        let endpoint: DHTEndpoint
        let purpose: QueryPurpose
        /// Whether the response is overdue, so that this query no longer delays the next one.
        var isLate = false
    }

    private enum DHTTimerKind: Hashable {
        case timeout(UInt32)
        case answer(UInt32)
        case upkeep
    }

    package let key: DHTKey
    private let serves: Bool
    private var nodes: DHTRoutingTable
    private var entries: [DHTEndpoint] = []
    private var questions: [UInt32: PendingQuery] = [:]
    private var searches: [DHTKey: DHTSearch] = [:]
    /// The progress of announcing this host under each DHT key: the number of unanswered queries, and the outcome so far.
    private var announced: [DHTKey: (open: Int, outcome: SearchOutcome)] = [:]
    private var timers = TimerQueue<DHTTimerKind, MonotonicTime>()
    private var store: DHTPeerStore
    private var allowance = TokenBucket(
        burst: DHTLimits.questionsBurst, perSecond: DHTLimits.questionsPerSecond)

    /// Creates a node with the ID `key`.
    ///
    /// - Parameter serves: whether this node answers other nodes' queries and stores their announcements.
    package init(_ key: DHTKey, serves: Bool = false, using numbers: inout some RandomNumberGenerator) {
        self.key = key
        self.serves = serves
        nodes = DHTRoutingTable(around: key)
        store = DHTPeerStore(using: &numbers)
    }

    package var nextDeadline: MonotonicTime? { mutating get { timers.next } }

    /// The endpoints of the known nodes, with the most recently responsive first.
    package var knownEndpoints: [DHTEndpoint] { nodes.endpoints }
    package var knownCount: Int { nodes.count }
    package var storedKeyCount: Int { store.keyCount }

    /// Sets the bootstrap endpoints, which a search queries if too few nodes are known.
    package mutating func setBootstrapNodes(at entries: [DHTEndpoint]) {
        self.entries = Array(entries.filter { $0.scope != nil }.prefix(DHTLimits.entriesMaximum))
    }

    // MARK: Searches

    /// Starts a search for the peers that are announced under `target`.
    ///
    /// - Parameter port: the port with which to announce this host under `target`; nil to search without announcing.
    package mutating func startSearch(
        _ target: DHTKey, announcing port: UInt16? = nil, at now: MonotonicTime,
        using numbers: inout some RandomNumberGenerator
    ) -> [DHTEffect] {
        if searches[target] != nil {
            if let port { searches[target]?.port = port }
            return []
        }
        guard searches.count < DHTLimits.searchesMaximum else {
            return [.ended(target, SearchOutcome())]
        }
        searches[target] = DHTSearch(
            for: target, port: port, from: nodes.nearestContacts(to: target, count: 2 * DHTLimits.nearest),
            entries: entries)
        return advanceSearch(target, at: now, using: &numbers)
    }

    /// Joins the DHT by searching for this node's own key, which finds the nodes close to it. The search then repeats periodically.
    package mutating func joinDHT(
        at now: MonotonicTime, using numbers: inout some RandomNumberGenerator
    ) -> [DHTEffect] {
        timers.set(.upkeep, at: now + (nodes.count < DHTLimits.nearest ? .seconds(15) : .seconds(300)))
        return startSearch(key, at: now, using: &numbers)
    }

    private mutating func advanceSearch(
        _ target: DHTKey, at now: MonotonicTime, using numbers: inout some RandomNumberGenerator
    ) -> [DHTEffect] {
        var effects: [DHTEffect] = []
        while var search = searches[target] {
            let open = questions.values.count { $0.purpose == .search(target) && !$0.isLate }
            guard open < DHTLimits.questionsAtOnce else { break }
            let step = search.nextStep()
            searches[target] = search
            switch step {
            case .ask(let endpoint):
                let question: DHTMessage.Query = target == key ? .nodes(near: key) : .peers(of: target)
                effects.append(sendQuery(question, endpoint, for: .search(target), at: now, using: &numbers))
            case .wait: return effects
            case .done:
                searches[target] = nil
                effects += finishSearch(search, at: now, using: &numbers)
            }
        }
        return effects
    }

    private mutating func finishSearch(
        _ search: DHTSearch, at now: MonotonicTime, using numbers: inout some RandomNumberGenerator
    ) -> [DHTEffect] {
        let outcome = SearchOutcome(asked: search.asked, answered: search.answered)
        let holders = search.port == nil ? [] : search.announcementTargets
        guard let port = search.port, !holders.isEmpty, announced[search.target] == nil else {
            return [.ended(search.target, outcome)]
        }
        announced[search.target] = (holders.count, outcome)
        return holders.map { holder in
            sendQuery(
                .announce(search.target, port: port, token: holder.token), holder.endpoint,
                for: .announcement(search.target), at: now, using: &numbers)
        }
    }

    private mutating func sendQuery(
        _ question: DHTMessage.Query, _ endpoint: DHTEndpoint, for purpose: QueryPurpose,
        at now: MonotonicTime,
        using numbers: inout some RandomNumberGenerator
    ) -> DHTEffect {
        var number: UInt32
        repeat { number = numbers.next() } while questions[number] != nil
        questions[number] = PendingQuery(endpoint: endpoint, purpose: purpose)
        timers.set(.timeout(number), at: now + DHTLimits.timeout)
        timers.set(.answer(number), at: now + DHTLimits.answerTimeout)
        let message = DHTMessage(
            number.bigEndianBytes, .question(question, of: key, onlyAsks: !serves))
        return .send(message.encoded(to: endpoint), to: endpoint)
    }

    // MARK: Incoming datagrams

    package mutating func receive(
        _ datagram: [UInt8], from endpoint: DHTEndpoint, at now: MonotonicTime,
        using numbers: inout some RandomNumberGenerator
    ) -> [DHTEffect] {
        guard let message = DHTMessage(datagram) else { return [] }
        if case .question(let question, let key, let onlyAsks) = message.content {
            guard serves, allowance.tryTakeToken(at: now) else { return [] }
            return answerQuery(
                question, DHTContact(key, endpoint), isReadOnly: onlyAsks, message.transaction, at: now,
                using: &numbers)
        }
        guard let number = UInt32(bigEndianBytes: message.transaction),
            let question = questions[number], question.endpoint == endpoint
        else { return [] }
        removeQuery(number)
        guard case .answer(let answer) = message.content else {
            return completeQuery(question, answer: nil, at: now, using: &numbers)
        }
        nodes.recordResponse(DHTContact(answer.key, endpoint), at: now)
        return completeQuery(question, answer: answer, at: now, using: &numbers)
    }

    private mutating func removeQuery(_ number: UInt32) {
        questions[number] = nil
        timers.remove(.timeout(number))
        timers.remove(.answer(number))
    }

    /// Completes a query.
    ///
    /// - Parameter answer: the response; nil after a timeout or an error response.
    private mutating func completeQuery(
        _ question: PendingQuery, answer: DHTMessage.Response?, at now: MonotonicTime,
        using numbers: inout some RandomNumberGenerator
    ) -> [DHTEffect] {
        switch question.purpose {
        case .acquaintance: return []
        case .announcement(let target):
            guard var (open, outcome) = announced[target] else { return [] }
            open -= 1
            if answer != nil { outcome.kept += 1 }
            announced[target] = open > 0 ? (open, outcome) : nil
            return open > 0 ? [] : [.ended(target, outcome)]
        case .search(let target):
            guard let answer else {
                searches[target]?.recordFailure(question.endpoint)
                return advanceSearch(target, at: now, using: &numbers)
            }
            searches[target]?.recordResponse(DHTContact(answer.key, question.endpoint), token: answer.token)
            for contact in answer.nodes
            where question.endpoint.isSafeReferral(to: contact.endpoint) && contact.key != key
                && contact.endpoint.isIPv4 == question.endpoint.isIPv4
            { searches[target]?.addCandidate(contact) }
            let peers = answer.peers.filter { question.endpoint.isSafeReferral(to: $0) }
            return (peers.isEmpty ? [] : [.found(peers, under: target)])
                + advanceSearch(target, at: now, using: &numbers)
        }
    }

    private mutating func answerQuery(
        _ question: DHTMessage.Query, _ contact: DHTContact, isReadOnly onlyAsks: Bool,
        _ transaction: [UInt8],
        at now: MonotonicTime, using numbers: inout some RandomNumberGenerator
    ) -> [DHTEffect] {
        var answer = DHTMessage.Response(key)
        var content: DHTMessage.Content?
        switch question {
        case .ping: break
        case .nodes(let target): answer.nodes = nodes.nearestContacts(to: target, count: DHTLimits.nearest)
        case .peers(let target):
            answer.nodes = nodes.nearestContacts(to: target, count: DHTLimits.nearest)
            answer.peers = store.peers(of: target, at: now, using: &numbers)
            answer.token = store.announceToken(for: contact.endpoint, at: now, using: &numbers)
        case .announce(let target, let port, let token):
            let peer = port.map { contact.endpoint.with(port: $0) } ?? contact.endpoint
            if !store.isTokenValid(token, from: contact.endpoint) {
                content = .refusal(code: 203)
            } else if !store.store(peer, under: target, at: now) {
                content = .refusal(code: 202)
            }
        }
        let reply = DHTMessage(transaction, content ?? .answer(answer))
        var effects: [DHTEffect] = [.send(reply.encoded(to: contact.endpoint), to: contact.endpoint)]
        // Ping the sender before adding it to the known nodes, because its address may be forged.
        let isWelcome = !onlyAsks && contact.endpoint.scope != nil && nodes.hasRoom(for: contact, at: now)
        if isWelcome, !questions.values.contains(where: { $0.endpoint == contact.endpoint }) {
            effects.append(sendQuery(.ping, contact.endpoint, for: .acquaintance, at: now, using: &numbers))
        }
        return effects
    }

    // MARK: Timers

    package mutating func handleTimers(
        at now: MonotonicTime, using numbers: inout some RandomNumberGenerator
    ) -> [DHTEffect] {
        var effects: [DHTEffect] = []
        while let timer = timers.popDue(at: now) {
            switch timer {
            case .timeout(let number):
                questions[number]?.isLate = true
                if case .search(let target)? = questions[number]?.purpose {
                    effects += advanceSearch(target, at: now, using: &numbers)
                }
            case .answer(let number):
                guard let question = questions[number] else { continue }
                removeQuery(number)
                nodes.recordTimeout(question.endpoint)
                effects += completeQuery(question, answer: nil, at: now, using: &numbers)
            case .upkeep: effects += joinDHT(at: now, using: &numbers)
            }
        }
        return effects
    }
}

extension UInt32 {
    fileprivate var bigEndianBytes: [UInt8] {
        stride(from: UInt32(24), through: 0, by: -8).map { UInt8(truncatingIfNeeded: self >> $0) }
    }

    fileprivate init?(bigEndianBytes bytes: [UInt8]) {
        guard bytes.count == 4 else { return nil }
        self = bytes.reduce(0) { $0 << 8 | UInt32($1) }
    }
}
