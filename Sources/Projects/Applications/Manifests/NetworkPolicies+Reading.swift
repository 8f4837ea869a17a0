// Parses Kubernetes NetworkPolicy objects.

import Identity
import Primitives
import Workloads

extension NetworkPolicies {
    static func parsePolicy(_ object: ManifestObject) throws(FileLineDiagnostic) -> Policy {
        let spec = object.spec
        let types = try spec?["policyTypes"]?.requireStrings("policyTypes")
        for type in types ?? [] where type != "Ingress" && type != "Egress" {
            throw (spec?["policyTypes"] ?? object.value).errorAtLocation(
                "unknown policyType \(type)", fix: "use Ingress or Egress")
        }
        func parseRules(_ key: String, _ peers: String, _ isMeant: Bool) throws(FileLineDiagnostic) -> [Rule]?
        {
            guard isMeant else { return nil }
            var found: [Rule] = []
            for item in spec?[key]?.items ?? [] {
                var rule = Rule(peers: [], ports: [])
                for peer in item[peers]?.items ?? [] { rule.peers.append(try self.parsePeer(peer)) }
                for port in item["ports"]?.items ?? [] { rule.ports.append(try self.parsePort(port)) }
                found.append(rule)
            }
            return found
        }
        var subject = LabelSelector(plain: nil)
        if let selector = spec?["podSelector"] { subject = try LabelSelector(selector) }
        return Policy(
            namespace: object.namespace, subject: subject,
            ingress: try parseRules("ingress", "from", types?.contains("Ingress") ?? true),
            egress: try parseRules(
                "egress", "to", types?.contains("Egress") ?? (spec?["egress"]?.items.isEmpty == false)))
    }

    /// A finding for each IPv6 block in a policy's egress rules.
    static func ipv6Findings(in object: ManifestObject) -> [ComposeFinding] {
        let rules: [ComposeValue] = object.spec?["egress"]?.items ?? []
        let peers: [ComposeValue] = rules.flatMap { $0["to"]?.items ?? [] }
        return peers.compactMap { (peer: ComposeValue) -> ComposeFinding? in
            guard let value = peer["ipBlock"]?["cidr"], let text = value.text,
                let network = try? IPNetwork(parsing: text), network.address.isV6
            else { return nil }
            return ComposeFinding(
                file: value.source.path, line: value.line, key: object.title,
                fate: .otherwise(
                    "egress to \(network) has no effect, since only IPv4 leaves the mesh; add an IPv4 block"))
        }
    }

    private static func parsePeer(_ value: ComposeValue) throws(FileLineDiagnostic) -> Peer {
        if let block = value["ipBlock"] {
            var networks = [try parseNetwork(block["cidr"], block)]
            for hole in block["except"]?.items ?? [] {
                let hole = try parseNetwork(hole, block)
                networks = networks.flatMap { $0.subtracting(hole) }
            }
            return .addresses(networks)
        }
        let namespaces = value["namespaceSelector"]
        let pods = value["podSelector"]
        guard namespaces != nil || pods != nil else {
            throw value.errorAtLocation(
                "a peer is empty", fix: "add podSelector, namespaceSelector or ipBlock")
        }
        return .pods(
            namespaces: try namespaces.map { (value) throws(FileLineDiagnostic) in try LabelSelector(value) },
            pods: try pods.map { (value) throws(FileLineDiagnostic) in try LabelSelector(value) })
    }

    private static func parseNetwork(_ value: ComposeValue?, _ location: ComposeValue)
        throws(FileLineDiagnostic)
        -> IPNetwork
    {
        guard let value else {
            throw location.errorAtLocation("an ipBlock has no cidr", fix: "add cidr: 192.0.2.0/24")
        }
        let text = try value.requireString("cidr")
        return try value.withSourceLocation { () throws(ConfigurationError) in try IPNetwork(parsing: text) }
    }

    private static func parsePort(_ value: ComposeValue) throws(FileLineDiagnostic) -> PolicyPort {
        var port = PolicyPort(protocol: .tcp, range: nil, name: nil)
        if let word = value["protocol"] { port.protocol = try word.requireProtocol() }
        guard let first = value["port"], !first.isNull else { return port }
        let text = try first.requireString("port")
        guard text.utf8.allSatisfy({ (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0) }) else {
            port.name = text
            return port
        }
        let number = try first.requirePort("port")
        let last = try value["endPort"]?.requirePort("endPort") ?? number
        guard last >= number else {
            throw value.errorAtLocation(
                "invalid port range \(number) to \(last)", fix: "set endPort to at least port")
        }
        port.range = number...last
        return port
    }
}

extension IPNetwork {
    /// Returns the networks that cover this network except `hole`: the sibling half at each prefix length down to the hole.
    func subtracting(_ hole: IPNetwork) -> [IPNetwork] {
        guard hole.address.isIPv4 == address.isIPv4 else { return [self] }
        if hole.length <= length { return hole.contains(start) ? [] : [self] }
        guard contains(hole.start) else { return [self] }
        return (length + 1...hole.length).map { length in
            let half = IPNetwork(hole.start, length).start
            return IPNetwork(half.invertingBit(atPosition: length), length)
        }
    }

    /// Returns the intersection of the two networks, or nil if they don't overlap.
    func intersection(with other: IPNetwork) -> IPNetwork? {
        guard other.address.isIPv4 == address.isIPv4 else { return nil }
        let (wide, narrow) = length <= other.length ? (self, other) : (other, self)
        return wide.contains(narrow.start) ? narrow : nil
    }
}

extension IPAddress {
    /// Returns the address with one bit inverted.
    ///
    /// - Parameter bit: the bit's position, where 1 is the most significant bit.
    fileprivate func invertingBit(atPosition bit: UInt8) -> IPAddress {
        if let number = v4 { return IPAddress(v4: number ^ (1 << (32 - UInt32(bit)))) }
        return bit <= 64
            ? IPAddress(high: high ^ (1 << (64 - UInt64(bit))), low: low)
            : IPAddress(high: high, low: low ^ (1 << (128 - UInt64(bit))))
    }
}
