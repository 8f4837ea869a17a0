// The connections between the nodes of a MeetingWorld.

import Identity
import NodeLogic
import Primitives
import SidecarProtocol

extension MeetingWorld {
    /// Whether messages on this connection arrive.
    func isWhole(_ index: Int) -> Bool {
        let ends = connections[index].ends
        return nodes[ends[0].node].side == nodes[ends[1].node].side
            && ends.allSatisfy { nodes[$0.node].address == $0.address }
    }

    /// After something has moved: connections fall silent, or go on with what has waited.
    mutating func noticeSilence() {
        for index in connections.indices where connections[index].isOpen {
            let isHalf = connections[index].ends.contains { end in
                end.foreign.map { nodes[end.node].foreignLinks[$0] != index }
                    ?? (nodes[end.node].links[end.link] == nil)
            }
            // A host that has just closed a connection with another pool still delivers its last messages.
            if isWhole(index), isHalf,
                connections[index].ends[0].foreign == nil || connections[index].silence != nil
            {
                close(index)
            } else if isWhole(index) {
                connections[index].silence = nil
                let waiting = connections[index].waiting
                connections[index].waiting = []
                for word in waiting { events.add(.word(index, fromFirst: word.fromFirst, word.1), at: now) }
            } else if connections[index].silence == nil {
                connections[index].silence = now
                events.add(.silence(index), at: now + Limits.silenceTimeout)
            }
        }
    }

    mutating func delay() -> MonotonicTime.Duration {
        .init(nanoseconds: 200_000 + random.next() % 20_000_000)
    }

    mutating func arrive(_ index: Int, _ run: Int, _ address: String) {
        guard isCurrent(index, run) else { return }
        let callee: Int? = hostsByEndpoint[address].flatMap { nodes[$0].side == nodes[index].side ? $0 : nil }
        guard let callee, nodes[callee].isAlive, callee != index, nodes[callee].domain == nodes[index].domain,
            !hasRemoved(callee, index), !hasRemoved(index, callee)
        else {
            // A host refuses at once; without a host the dial times out.
            let duration = callee == nil ? MonotonicTime.Duration.seconds(3) : .milliseconds(1)
            return events.add(.fail(index, run: run, address: address), at: now + duration)
        }
        let ends = [(index, address as String?), (callee, nil)].map { node, dialled in
            lastNumber += 1
            return End(
                node: node, run: nodes[node].run, link: .init(number: lastNumber),
                address: nodes[node].address, dialled: dialled)
        }
        connections.append(Connection(ends: ends, delay: delay()))
        let place = connections.count - 1
        for (end, other) in [(ends[0], ends[1]), (ends[1], ends[0])] where connections[place].isOpen {
            guard nodes[other.node].isGuest else {
                meet(end, other.node, place)
                continue
            }
            nodes[end.node].links[end.link] = place
            nodes[end.node].guestLinks.insert(end.link)
            hand(.guestCame(end.link, issuer: nodes[other.node].credential.chain[0]), to: end.node)
        }
    }

    private mutating func meet(_ end: End, _ other: Int, _ position: Int) {
        let index = end.node
        let host: String = nodes[other].name
        if let dialled = end.dialled, !nodes[index].neighbourhood.isDialTarget(dialled) {
            connections[position].isOpen = false
            return leave(end)
        }
        if nodes[index].neighbourhood.isHostExcluded(host, at: now) {
            close(position)
            return leave(end)
        }
        nodes[index].links[end.link] = position
        follow(
            nodes[index].neighbourhood.handleConnectionEstablished(
                end.link, host, dialledAddress: end.dialled, localAddress: end.address, at: now), index
        )
        hand(.neighbourCame(end.link, host: host), to: index)
        hand(.hostIsLinked(host, issuerKeyID: nodes[other].issuerKeyID, true), to: index)
        know(index)
    }

    /// Whether the policy that the host `index` holds has removed the host `other`.
    func hasRemoved(_ index: Int, _ other: Int) -> Bool {
        nodes[index].table.revokedIssuers.contains(nodes[other].issuerKeyID)
    }

    mutating func close(_ index: Int) {
        guard connections[index].isOpen else { return }
        connections[index].isOpen = false
        for end in connections[index].ends { part(end, from: index) }
    }

    /// Closes one end. The other end notices only if the path works.
    mutating func part(_ end: End, from position: Int) {
        let index = end.node
        if let id = end.foreign {
            guard isCurrent(index, end.run), nodes[index].foreignLinks.removeValue(forKey: id) != nil else {
                return
            }
            return hand(.pool(.closed(id)), to: index)
        }
        guard isCurrent(index, end.run), nodes[index].links.removeValue(forKey: end.link) != nil else {
            return
        }
        let other = connections[position].ends.first { $0.link != end.link }!
        let host = nodes[other.node].name
        hand(.neighbourLeft(end.link), to: index)
        guard nodes[index].guestLinks.remove(end.link) == nil else { return }
        hand(.hostIsLinked(host, issuerKeyID: nodes[other.node].issuerKeyID, false), to: index)
        know(index)
        leave(end)
    }

    private mutating func leave(_ end: End) {
        follow(
            nodes[end.node].neighbourhood.handleConnectionEnded(
                end.link, dialledAddress: end.dialled, because: "closed", at: now, jitter: random.next()),
            end.node)
    }

    mutating func say(_ message: NodeMessage, on place: Int, from index: Int) {
        guard connections[place].isOpen else { return }
        let fromFirst: Bool = connections[place].ends[0].node == index
        nodes[index].showLife(on: connections[place].ends[fromFirst ? 0 : 1].link, until: now)
        let isOwn: Bool = nodes[index].speaksOfItself(message)
        for (word, later) in nodes[index].malice.words(for: message, isOwn: isOwn) {
            // The receiver decodes the bytes, and so has its own copy, whose memory can be measured.
            let bytes: [UInt8] = word.encoded()
            nodes[index].sentBytes += MeetingNode.packetBytes + bytes.count
            nodes[index].receivedBytes += MeetingNode.acknowledgementBytes
            nodes[index].sent[word.sort, default: 0] += 1
            events.add(.word(place, fromFirst: fromFirst, bytes), at: now + connections[place].delay + later)
        }
    }

    mutating func deliver(_ bytes: [UInt8], on place: Int, fromFirst: Bool) {
        guard connections[place].isOpen else { return }
        guard isWhole(place) else { return connections[place].waiting.append((fromFirst, bytes)) }
        let end: End = connections[place].ends[fromFirst ? 1 : 0]
        nodes[end.node].sentBytes += MeetingNode.acknowledgementBytes
        nodes[end.node].receivedBytes += MeetingNode.packetBytes + bytes.count
        guard let message = try? NodeMessage(canonical: bytes) else { return close(place) }
        guard let id = end.foreign else { return hand(.neighbourSaid(end.link, message), to: end.node) }
        if case .pool(let message) = message, nodes[end.node].foreignLinks[id] == place {
            hand(.pool(.message(id, message)), to: end.node)
        }
    }
}
