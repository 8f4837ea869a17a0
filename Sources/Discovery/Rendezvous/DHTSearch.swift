// An iterative search for the nodes nearest to a key, starting from the known nodes.
//
// Theory of operation
//
//   The search tracks two sets of candidates: the eight nearest, and the eight nearest whose keys are derived from their
//   addresses (BEP-42). An attacker can choose keys near the target and fill the first set, but would need thousands of addresses
//   for the second. The search ends once every node in both sets has answered or timed out, or when it has used up its queries.
//
//   A malicious node can still return nodes that don't exist. Each costs one of the search's limited number of queries.

struct DHTSearch: Sendable {
    enum QueryState: Hashable, Sendable {
        case unasked
        case asked
        case answered(token: [UInt8]?)
        case silent
    }

    struct Candidate: Sendable {
        let contact: DHTContact
        let distance: DHTKey
        let isBound: Bool
        var standing: QueryState
    }

    let target: DHTKey
    /// The port to announce to the nearest nodes once they are found; nil for a search without an announcement.
    var port: UInt16?
    private var candidates: [Candidate] = []
    /// The DHT's bootstrap endpoints, which the search queries if it knows too few nodes.
    private var entries: ArraySlice<DHTEndpoint>
    private(set) var asked = 0
    /// The number of queried nodes whose DHT key isn't derived from their IP address, as BEP-42 requires.
    private var askedFreely = 0
    private(set) var answered = 0
    private var openEntries: Set<DHTEndpoint> = []

    init(for target: DHTKey, port: UInt16?, from known: [DHTContact], entries: [DHTEndpoint]) {
        self.target = target
        self.port = port
        self.entries = entries.prefix(DHTLimits.entriesMaximum)
        for contact in known { addCandidate(contact) }
    }

    /// Adds a candidate node.
    mutating func addCandidate(_ contact: DHTContact) {
        let isLocal = contact.endpoint.scope == .ownHost
        let isKnown = candidates.contains {
            $0.contact.key == contact.key || $0.contact.endpoint == contact.endpoint
                || !isLocal && $0.contact.endpoint.hasSameAddress(as: contact.endpoint)
        }
        if isKnown { return }
        insertCandidate(contact, .unasked)
        if candidates.count > DHTLimits.candidatesMaximum { dropFarthestCandidate() }
    }

    /// Drops the farthest candidate that hasn't been queried or hasn't responded. Nodes whose key isn't derived from their IP
    /// address are dropped first, because an attacker can invent such nodes.
    private mutating func dropFarthestCandidate() {
        func isUnqueriedOrUnresponsive(_ candidate: Candidate) -> Bool {
            candidate.standing == .unasked || candidate.standing == .silent
        }
        let index =
            candidates.lastIndex { isUnqueriedOrUnresponsive($0) && !$0.isBound }
            ?? candidates.lastIndex { isUnqueriedOrUnresponsive($0) }
        if let index { candidates.remove(at: index) }
    }

    private mutating func insertCandidate(_ contact: DHTContact, _ standing: QueryState) {
        let distance = contact.key.distance(to: target)
        let index = candidates.firstIndex { distance < $0.distance } ?? candidates.endIndex
        candidates.insert(
            Candidate(
                contact: contact, distance: distance,
                isBound: contact.key.isDerivedFromAddress(of: contact.endpoint),
                standing: standing), at: index)
    }

    /// The indices in `candidates` of the nodes that the search needs answers from. These are the nodes nearest to the target,
    /// plus the nearest among the nodes whose key is derived from their IP address (BEP-42).
    private var frontier: [Int] {
        var (indices, count, boundCount): ([Int], Int, Int) = ([], 0, 0)
        for (index, candidate) in candidates.enumerated() where candidate.standing != .silent {
            let isNear = count < DHTLimits.nearest
            let isNearAndBound = candidate.isBound && boundCount < DHTLimits.nearest
            if isNear || isNearAndBound { indices.append(index) }
            count += 1
            if candidate.isBound { boundCount += 1 }
            if boundCount >= DHTLimits.nearest { break }
        }
        return indices
    }

    enum SearchAction {
        case ask(DHTEndpoint)
        /// Wait for an outstanding query's response.
        case wait
        case done
    }

    /// Returns the search's next step. If the step is a query, its node is marked as queried.
    mutating func nextStep() -> SearchAction {
        let frontier = frontier
        let mayAsk = asked < DHTLimits.questionsOfSearchMaximum
        let unasked = frontier.filter { candidates[$0].standing == .unasked }
        // Prefer a node whose key is derived from its IP address, because an attacker can't freely choose such a key. Other nodes
        // get only a limited number of the queries.
        let bound = unasked.first { candidates[$0].isBound }
        let free = askedFreely < DHTLimits.questionsToUnboundMaximum ? unasked.first : nil
        if mayAsk, let index = bound ?? free {
            if !candidates[index].isBound { askedFreely += 1 }
            candidates[index].standing = .asked
            asked += 1
            return .ask(candidates[index].contact.endpoint)
        }
        if mayAsk, frontier.count < DHTLimits.nearest, let entry = entries.popFirst() {
            if candidates.contains(where: { $0.contact.endpoint == entry }) { return nextStep() }
            asked += 1
            openEntries.insert(entry)
            return .ask(entry)
        }
        let isOpen = !openEntries.isEmpty || frontier.contains { candidates[$0].standing == .asked }
        return isOpen ? .wait : .done
    }

    mutating func recordResponse(_ contact: DHTContact, token: [UInt8]?) {
        answered += 1
        openEntries.remove(contact.endpoint)
        if let index = candidates.firstIndex(where: { $0.contact.endpoint == contact.endpoint }) {
            // The node may respond with a different key than the one recorded in `candidates`. In that case, replace its entry,
            // so that the node is ranked by its actual key.
            if candidates[index].contact.key == contact.key {
                candidates[index].standing = .answered(token: token)
                return
            }
            candidates.remove(at: index)
        }
        guard !candidates.contains(where: { $0.contact.key == contact.key }) else { return }
        insertCandidate(contact, .answered(token: token))
    }

    mutating func recordFailure(_ endpoint: DHTEndpoint) {
        if let index = candidates.firstIndex(where: { $0.contact.endpoint == endpoint }) {
            candidates[index].standing = .silent
        }
        openEntries.remove(endpoint)
    }

    /// The nearest nodes that have responded with an announce token, and so can store an announcement.
    var announcementTargets: [(endpoint: DHTEndpoint, token: [UInt8])] {
        frontier.compactMap { index in
            guard case .answered(let token?) = candidates[index].standing else { return nil }
            return (candidates[index].contact.endpoint, token)
        }
    }
}
