// Kademlia's routing table of the DHT nodes that have answered. The table keeps up to eight nodes per distance range, and so most
// nodes near this node's key but few distant ones.

import Primitives

struct DHTRoutingTable: Sendable {
    private struct Entry {
        let contact: DHTContact
        /// The number of leading bits that this entry's DHT key has in common with the local node's key.
        let bucket: Int
        var heard: MonotonicTime
        var isSilent = false
    }

    private let own: DHTKey
    private var entries: [Entry] = []

    init(around own: DHTKey) { self.own = own }

    var count: Int { entries.count }

    /// The nodes' endpoints, with the most recently responsive first.
    var endpoints: [DHTEndpoint] {
        entries.sorted { $0.isSilent == $1.isSilent ? $0.heard > $1.heard : $1.isSilent }.map(
            \.contact.endpoint)
    }

    /// Records that a node has answered, and adds it if there is room. Known nodes stay in the table as long as they keep answering.
    mutating func recordResponse(_ contact: DHTContact, at now: MonotonicTime) {
        guard contact.key != own else { return }
        if let index = entries.firstIndex(where: { $0.contact == contact }) {
            entries[index].heard = now
            entries[index].isSilent = false
            return
        }
        guard hasRoom(for: contact, at: now) else { return }
        let bucket = own.commonPrefixBitCount(with: contact.key)
        // Keep only one entry per IP address, except for loopback. Otherwise a machine that answers under many DHT keys could
        // fill the table.
        let isLocal = contact.endpoint.scope == .ownHost
        entries.removeAll {
            $0.contact.key == contact.key
                || !isLocal && $0.contact.endpoint.hasSameAddress(as: contact.endpoint)
        }
        if bucketIsFull(bucket), let old = replaceableIndex(in: bucket, at: now) { entries.remove(at: old) }
        entries.append(Entry(contact: contact, bucket: bucket, heard: now))
    }

    /// Whether the DHT node `contact` would be added to the table if it answered a query.
    func hasRoom(for contact: DHTContact, at now: MonotonicTime) -> Bool {
        guard contact.key != own else { return false }
        for entry in entries {
            let isRival =
                entry.contact.key == contact.key
                || entry.contact.endpoint.hasSameAddress(as: contact.endpoint)
                    && contact.endpoint.scope != .ownHost
            if isRival { return isReplaceable(entry, at: now) }
        }
        let bucket = own.commonPrefixBitCount(with: contact.key)
        if bucketIsFull(bucket) { return replaceableIndex(in: bucket, at: now) != nil }
        return entries.count < DHTLimits.knownNodesMaximum
    }

    mutating func recordTimeout(_ endpoint: DHTEndpoint) {
        guard let index = entries.firstIndex(where: { $0.contact.endpoint == endpoint }) else { return }
        if entries[index].isSilent { entries.remove(at: index) } else { entries[index].isSilent = true }
    }

    func nearestContacts(to key: DHTKey, count: Int) -> [DHTContact] {
        let all = entries.lazy.filter { !$0.isSilent }
            .map { (distance: $0.contact.key.distance(to: key), contact: $0.contact) }
        return all.sorted { $0.distance < $1.distance }.prefix(count).map(\.contact)
    }

    private func bucketIsFull(_ bucket: Int) -> Bool {
        entries.count { $0.bucket == bucket } >= DHTLimits.nearest
    }

    private func replaceableIndex(in bucket: Int, at now: MonotonicTime) -> Int? {
        entries.firstIndex { $0.bucket == bucket && isReplaceable($0, at: now) }
    }

    private func isReplaceable(_ entry: Entry, at now: MonotonicTime) -> Bool {
        entry.isSilent || now - entry.heard >= DHTLimits.nodeLife
    }
}
