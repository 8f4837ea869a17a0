// Messages between a node and its DHT process, as canonical CBOR: `[kind, …]`.

import Primitives

/// A message to the DHT process. That process learns no names or secrets: its search targets are 20 opaque bytes.
package enum DHTProcessRequest: Hashable, Sendable {
    /// Sets the bootstrap endpoints, which a search queries if too few DHT nodes are known.
    case begin(at: [DHTEndpoint])
    /// Searches for the peers that are announced under the key. If `port` isn't nil, also announces this host with that port.
    case search(DHTKey, port: UInt16?)

    package func encoded() -> [UInt8] {
        let items: [CBOR] =
            switch self {
            case .begin(let endpoints): [.unsigned(1), endpoints.item]
            case .search(let key, let port):
                [.unsigned(2), .bytes(key.bytes), .unsigned(UInt64(port ?? 0))]
            }
        return CBOR.array(items).encoded()
    }

    package init?(canonical bytes: [UInt8]) {
        guard let (kind, fields) = try? CBORFields.decodeMessage(bytes) else { return nil }
        switch (kind, fields.count) {
        case (1, 1):
            guard let endpoints = [DHTEndpoint](fields[0], atMost: DHTLimits.entriesMaximum) else {
                return nil
            }
            self = .begin(at: endpoints)
        case (2, 2):
            guard let key = try? DHTKey(fields.bytes(0)), let port = try? fields.integer(1, as: UInt16.self)
            else { return nil }
            self = .search(key, port: port == 0 ? nil : port)
        default: return nil
        }
    }
}

/// A message from the DHT process.
package enum DHTProcessReport: Hashable, Sendable {
    /// A single DHT node has answered a search for the key, and has listed these endpoints as peers.
    case found([DHTEndpoint], under: DHTKey)
    case ended(DHTKey, DHTNode.SearchOutcome)
    /// The nodes to bootstrap from next time, and the total number of known nodes.
    case knows([DHTEndpoint], count: Int)

    package func encoded() -> [UInt8] {
        let items: [CBOR] =
            switch self {
            case .found(let endpoints, let key): [.unsigned(1), .bytes(key.bytes), endpoints.item]
            case .ended(let key, let outcome):
                [.unsigned(2), .bytes(key.bytes)]
                    + [outcome.asked, outcome.answered, outcome.kept].map { .unsigned(UInt64($0)) }
            case .knows(let endpoints, let count): [.unsigned(3), endpoints.item, .unsigned(UInt64(count))]
            }
        return CBOR.array(items).encoded()
    }

    package init?(canonical bytes: [UInt8]) {
        guard let (kind, fields) = try? CBORFields.decodeMessage(bytes) else { return nil }
        func integerField(_ index: UInt64) -> Int? {
            fields[index]?.asUnsigned.map { Int(UInt32(clamping: $0)) }
        }
        let key = try? DHTKey(fields.bytes(0))
        switch (kind, fields.count) {
        case (1, 2):
            guard let key,
                let endpoints = [DHTEndpoint](fields[1], atMost: DHTLimits.peersOfAnswerMaximum)
            else { return nil }
            self = .found(endpoints, under: key)
        case (2, 4):
            guard let key, let asked = integerField(1), let answered = integerField(2),
                let kept = integerField(3)
            else { return nil }
            self = .ended(key, DHTNode.SearchOutcome(asked: asked, answered: answered, kept: kept))
        case (3, 2):
            guard let endpoints = [DHTEndpoint](fields[0], atMost: DHTLimits.entriesMaximum),
                let count = integerField(1)
            else { return nil }
            self = .knows(endpoints, count: count)
        default: return nil
        }
    }
}

extension [DHTEndpoint] {
    /// The CBOR encoding: two byte strings of concatenated compact endpoints, one for IPv4 and one for IPv6.
    package var item: CBOR {
        .array([
            .bytes(filter(\.isIPv4).flatMap(\.compact)), .bytes(filter { !$0.isIPv4 }.flatMap(\.compact)),
        ])
    }

    package init?(_ item: CBOR?, atMost count: Int) {
        guard let lists = item?.asArray, lists.count == 2 else { return nil }
        self = []
        for (list, isIPv4) in zip(lists, [true, false]) {
            let size = DHTEndpoint.compactByteCount(isIPv4: isIPv4)
            guard let bytes = list.asBytes, bytes.count % size == 0 else { return nil }
            for start in stride(from: 0, to: bytes.count, by: size) {
                guard let endpoint = DHTEndpoint(compact: bytes[start..<start + size]) else { return nil }
                append(endpoint)
            }
        }
        guard self.count <= count else { return nil }
    }
}
