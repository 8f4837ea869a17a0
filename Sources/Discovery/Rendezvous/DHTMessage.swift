// Messages between DHT nodes: BEP-5, with BEP-32 for IPv6 and BEP-43 for read-only nodes.

package struct DHTMessage: Hashable, Sendable {
    package enum Query: Hashable, Sendable {
        case ping
        case nodes(near: DHTKey)
        case peers(of: DHTKey)
        /// Announces the sender as a peer under the key. A nil `port` means the query's source port.
        case announce(DHTKey, port: UInt16?, token: [UInt8])
    }

    package struct Response: Hashable, Sendable {
        package var key: DHTKey
        package var nodes: [DHTContact] = []
        package var peers: [DHTEndpoint] = []
        package var token: [UInt8]?

        package init(_ key: DHTKey) { self.key = key }
    }

    package enum Content: Hashable, Sendable {
        /// A query. `onlyAsks` marks a read-only sender, which doesn't answer queries.
        case question(Query, of: DHTKey, onlyAsks: Bool)
        case answer(Response)
        case refusal(code: Int64)
    }

    /// The transaction id, which matches a response to its query.
    package var transaction: [UInt8]
    package var content: Content

    package init(_ transaction: [UInt8], _ content: Content) {
        self.transaction = transaction
        self.content = content
    }
}

// MARK: - Writing

extension DHTMessage {
    /// Returns the bencoded message.
    ///
    /// - Parameter endpoint: the recipient's endpoint. Responses include it, because the recipient may not know its public address.
    package func encoded(to endpoint: DHTEndpoint) -> [UInt8] {
        let transaction = Bencode.bytes(transaction)
        switch content {
        case .question(let question, let key, let onlyAsks):
            let (name, arguments) = question.methodAndArguments(senderID: key)
            return Bencode.dictionary([
                "a": arguments, "q": .text(name), "ro": onlyAsks ? .integer(1) : nil, "t": transaction,
                "y": .text("q"),
            ]).encoded()
        case .answer(let answer):
            let nodes = answer.nodes.flatMap { $0.key.bytes + $0.endpoint.compact }
            let facts = Bencode.dictionary([
                "id": .bytes(answer.key.bytes),
                endpoint.isIPv4 ? "nodes" : "nodes6": nodes.isEmpty ? nil : .bytes(nodes),
                "token": answer.token.map { .bytes($0) },
                "values": answer.peers.isEmpty ? nil : .list(answer.peers.map { .bytes($0.compact) }),
            ])
            return Bencode.dictionary([
                "ip": .bytes(endpoint.compact), "r": facts, "t": transaction, "y": .text("r"),
            ]).encoded()
        case .refusal(let code):
            return Bencode.dictionary([
                "e": .list([.integer(code), .text("refused")]), "t": transaction, "y": .text("e"),
            ]).encoded()
        }
    }
}

extension DHTMessage.Query {
    fileprivate func methodAndArguments(senderID key: DHTKey) -> (name: String, arguments: Bencode) {
        let id = Bencode.bytes(key.bytes)
        switch self {
        case .ping: return ("ping", .dictionary(["id": id]))
        case .nodes(let target):
            return ("find_node", .dictionary(["id": id, "target": .bytes(target.bytes)]))
        case .peers(let target):
            return ("get_peers", .dictionary(["id": id, "info_hash": .bytes(target.bytes)]))
        case .announce(let target, let port, let token):
            return (
                "announce_peer",
                .dictionary([
                    "id": id, "implied_port": port == nil ? .integer(1) : nil,
                    "info_hash": .bytes(target.bytes), "port": .integer(Int64(port ?? 0)),
                    "token": .bytes(token),
                ])
            )
        }
    }
}

// MARK: - Reading

extension DHTMessage {
    /// Decodes a datagram. Returns nil if it isn't a valid DHT message.
    package init?(_ bytes: [UInt8]) {
        guard bytes.count <= DHTLimits.datagramBytesMaximum, let message = Bencode(bytes),
            let transaction = message["t"]?.bytes,
            transaction.count <= DHTLimits.transactionBytesMaximum
        else { return nil }
        self.transaction = transaction
        switch message["y"]?.bytes {
        case Array("q".utf8):
            guard let name = message["q"]?.bytes, let arguments = message["a"],
                let key = arguments["id"]?.bytes.flatMap({ DHTKey($0) }),
                let question = Query(String(decoding: name, as: UTF8.self), arguments)
            else { return nil }
            content = .question(question, of: key, onlyAsks: message["ro"]?.integer == 1)
        case Array("r".utf8):
            guard let answer = message["r"].flatMap({ Response($0) }) else { return nil }
            content = .answer(answer)
        case Array("e".utf8): content = .refusal(code: message["e"]?.list?.first?.integer ?? 0)
        default: return nil
        }
    }
}

extension DHTMessage.Query {
    fileprivate init?(_ name: String, _ arguments: Bencode) {
        func keyArgument(_ name: String) -> DHTKey? { arguments[name]?.bytes.flatMap { DHTKey($0) } }
        switch name {
        case "ping": self = .ping
        case "find_node":
            guard let target = keyArgument("target") else { return nil }
            self = .nodes(near: target)
        case "get_peers":
            guard let target = keyArgument("info_hash") else { return nil }
            self = .peers(of: target)
        case "announce_peer":
            guard let target = keyArgument("info_hash"), let token = arguments["token"]?.bytes else {
                return nil
            }
            if arguments["implied_port"]?.integer ?? 0 != 0 {
                self = .announce(target, port: nil, token: token)
            } else {
                guard let port = arguments["port"]?.integer.flatMap({ UInt16(exactly: $0) }), port != 0 else {
                    return nil
                }
                self = .announce(target, port: port, token: token)
            }
        default: return nil
        }
    }
}

extension DHTMessage.Response {
    fileprivate init?(_ facts: Bencode) {
        guard let key = facts["id"]?.bytes.flatMap({ DHTKey($0) }) else { return nil }
        self.key = key
        for (name, isIPv4) in [("nodes", true), ("nodes6", false)] {
            guard let bytes = facts[name]?.bytes else { continue }
            let size = DHTKey.byteCount + DHTEndpoint.compactByteCount(isIPv4: isIPv4)
            for start in stride(from: 0, to: bytes.count - size + 1, by: size)
                .prefix(DHTLimits.nodesOfAnswerMaximum)
            {
                let middle = start + DHTKey.byteCount
                if let key = DHTKey(bytes[start..<middle]),
                    let endpoint = DHTEndpoint(compact: bytes[middle..<start + size])
                {
                    nodes.append(DHTContact(key, endpoint))
                }
            }
        }
        peers = (facts["values"]?.list ?? []).prefix(DHTLimits.peersOfAnswerMaximum)
            .compactMap { $0.bytes.flatMap { DHTEndpoint(compact: $0) } }
        token = facts["token"]?.bytes.flatMap {
            $0.count <= DHTLimits.tokenBytesMaximum ? $0 : nil
        }
    }
}
