// Parses workload names in a configuration: `db`, `shop/db`, and other spellings such as DNS names and SPIFFE IDs.

import Identity
import Primitives

extension WorkloadConfiguration.OutboundAccessRule {
    /// Parses a callee: `web`, `namespace/web`, `web:8080` (with a port, connections wait for the callee), or `http://web.mesh:8080/`.
    ///
    /// - Parameters:
    ///   - namespace: the namespace to use if the name doesn't specify one.
    ///   - trustDomain: the local trust domain, if known.
    package init(parsing text: String, namespace: String, trustDomain: String?) throws(ConfigurationError) {
        let plain = try HostPortURL(parsing: text)?.callee ?? text
        let (name, port) = ConfigurationGrammar.splitNameAndPorts(plain)
        let pattern = try ConfigurationGrammar.parsePeerPattern(
            name, namespace: namespace, trustDomain: trustDomain)
        guard let target = pattern.exactName else {
            throw ConfigurationError(
                "cannot call the pattern \"\(text)\"",
                fix: "list each workload, because * is valid only in accepts")
        }
        self.init(
            peer: target,
            port: try port.map { (port) throws(ConfigurationError) in try ConfigurationGrammar.parsePort(port)
            })
    }
}

extension WorkloadConfiguration.InboundAccessRule {
    /// Parses `client` or `client:8080,8081`, optionally followed by request rules such as `=GET /items/*, POST /orders`.
    package init(parsing text: String, namespace: String, trustDomain: String?) throws(ConfigurationError) {
        let parts: [Substring] = text.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
        let (name, list) = ConfigurationGrammar.splitNameAndPorts(String(parts[0]))
        var ports: [UInt16] = []
        for port in list?.split(separator: ",", omittingEmptySubsequences: false) ?? [] {
            ports.append(try ConfigurationGrammar.parsePort(String(port)))
        }
        self.init(
            peers: try ConfigurationGrammar.parsePeerPattern(
                name, namespace: namespace, trustDomain: trustDomain),
            ports: ports, requests: parts.count == 2 ? try RequestRule.parseList(inline: parts[1]) : [])
    }
}

extension ConfigurationGrammar {
    private static let scheme = "spiffe://"

    /// Splits `client:8080,8081` at the colon.
    static func splitNameAndPorts(_ text: String) -> (name: String, ports: String?) {
        let start = text.index(text.startIndex, offsetBy: text.hasPrefix(scheme) ? scheme.count : 0)
        guard let colon = text[start...].firstIndex(of: ":") else { return (text, nil) }
        return (String(text[..<colon]), String(text[text.index(after: colon)...]))
    }

    /// Parses a pattern that may name a pool: `pool/namespace/name` or `name.namespace.pool.pool.mesh`, or any form of
    /// `parseWorkloadPattern`. A first part that equals the local trust domain keeps its meaning, and is no pool.
    package static func parsePeerPattern(
        _ text: String, namespace: String, trustDomain: String?
    ) throws(ConfigurationError) -> PeerPattern {
        guard let (first, rest) = splitPool(text), first != trustDomain, !first.contains("."),
            !first.hasPrefix("local-")
        else {
            return PeerPattern(try parseWorkloadPattern(text, namespace: namespace, trustDomain: trustDomain))
        }
        guard let pool = PoolName(parsing: first) else {
            throw ConfigurationError(
                "\"\(text)\" doesn't start with a valid pool name",
                fix: first == "*"
                    ? "name each pool, because * is valid only for the namespace and the name"
                    : PoolName.advice)
        }
        let pattern: IdentityPattern = try parseWorkloadPattern(rest, namespace: namespace, trustDomain: nil)
        if case .exactly(let space) = pattern.namespace,
            (try? WorkloadName(namespace: space, name: "any"))?.mayCrossPools == false
        {
            throw ConfigurationError(
                "\"\(text)\" is in the namespace \(space), which other pools can't use",
                fix: "name a workload of your own")
        }
        return PeerPattern(pattern, in: pool)
    }

    /// Parses the name of one workload, which may be in another pool.
    package static func parsePeerName(_ text: String, namespace: String) throws(ConfigurationError)
        -> PeerName
    {
        guard splitPool(text) != nil else {
            let parts: [Substring] = text.split(
                separator: "/", maxSplits: 1, omittingEmptySubsequences: false)
            return PeerName(
                try parseWorkloadName(
                    namespace: parts.count == 2 ? String(parts[0]) : namespace,
                    name: String(parts[parts.count - 1])))
        }
        guard let name = try parsePeerPattern(text, namespace: namespace, trustDomain: nil).exactName else {
            throw ConfigurationError("\"\(text)\" is a pattern", fix: "name one workload")
        }
        return name
    }

    /// Splits a three-part name into its first part and `namespace/name`. Returns nil for all other forms.
    private static func splitPool(_ text: String) -> (pool: String, rest: String)? {
        if case .foreign(let name) = MeshDNSNames.parse(text, namespace: ""), let pool = name.pool {
            return (pool.description, name.nameInPool.description)
        }
        let parts: [Substring] = text.split(separator: "/", omittingEmptySubsequences: false)
        return parts.count == 3 ? (String(parts[0]), parts.dropFirst().joined(separator: "/")) : nil
    }

    /// Parses a workload pattern: `name`, `namespace/name` or `domain/namespace/name`, in which the namespace and name may be
    /// `*`; `spiffe://domain/ns/namespace/w/name`, as `mesh status` prints it; or the DNS name `name.mesh`.
    package static func parseWorkloadPattern(
        _ text: String, namespace: String, trustDomain: String?
    ) throws(ConfigurationError) -> IdentityPattern {
        do {
            let plain = try normalizedName(text, namespace: namespace)
            let pattern = try IdentityPattern(parsing: plain, namespace: namespace, trustDomain: trustDomain)
            if case .exactly(let space) = pattern.namespace { _ = try self.parseNamespace(space) }
            if case .exactly("state") = pattern.name {
                throw ConfigurationError(
                    "the workload name \"state\" is reserved", fix: "choose another name")
            }
            return pattern
        } catch let error as ConfigurationError {
            throw error
        } catch IdentityError.foreignDomain(let domain) {
            throw ConfigurationError(
                "\"\(text)\" is in the trust domain \"\(domain)\""
                    + (trustDomain.map { ", but the local trust domain is \"\($0)\"" }
                        ?? ", but the local trust domain is unknown"),
                fix:
                    "write namespace/name; only calls, accepts, names and the policy take POOL/namespace/name"
            )
        } catch {
            throw ConfigurationError(
                "\"\(text)\" is not a valid workload name",
                fix: dnsLabelSuggestion(text)
                    ?? "write name or namespace/name, using a-z, 0-9 and -, or * for a whole part")
        }
    }

    /// Normalizes `text` to the slash-separated form.
    private static func normalizedName(_ text: String, namespace: String) throws(ConfigurationError) -> String
    {
        if text.hasPrefix(scheme) {
            let parts = text.dropFirst(scheme.count).split(separator: "/", omittingEmptySubsequences: false)
            guard parts.count == 5, parts[1] == "ns", parts[3] == "w" else {
                throw ConfigurationError(
                    "\"\(text)\" is not a valid workload identity",
                    fix: "write namespace/name, or spiffe://DOMAIN/ns/NAMESPACE/w/NAME")
            }
            return "\(parts[0])/\(parts[2])/\(parts[4])"
        }
        if text == MeshDNSNames.state {
            throw ConfigurationError(
                "\(text) is the workload's own state, which needs no permission", fix: "remove it")
        }
        if text.hasSuffix(".mesh"), case .workload(let name) = MeshDNSNames.parse(text, namespace: namespace)
        {
            return name.description
        }
        // Replace underscores only in the last two parts, the namespace and the name. A part before them is a trust domain, whose
        // spelling must not change.
        let parts = text.split(separator: "/", omittingEmptySubsequences: false).map(String.init)
        return (parts.dropLast(2) + parts.suffix(2).map(MeshDNSNames.replacingUnderscores)).joined(
            separator: "/")
    }
}
