// The names of workloads in a configuration: `db`, `shop/db`, and as other parts of mesh spell them.

import Identity
import Primitives

extension WorkloadConfiguration.Call {
    /// `web`, `namespace/web` or, to wait for it, `web:8080`; also `http://web.mesh:8080/`.
    ///
    /// - Parameters:
    ///   - namespace: one's own, for a name that gives none.
    ///   - trustDomain: one's own, where it is known.
    package init(parsing text: String, namespace: String, trustDomain: String?) throws(ConfigurationError) {
        let plain = try WebAddress(parsing: text)?.callee ?? text
        let (name, port) = ConfigurationGrammar.nameAndPorts(plain)
        let pattern = try ConfigurationGrammar.pattern(name, namespace: namespace, trustDomain: trustDomain)
        guard case .exactly(let space) = pattern.namespace, case .exactly(let name) = pattern.name else {
            throw ConfigurationError(
                "cannot call the pattern \"\(text)\"",
                fix: "list each workload, because * is valid only in accepts")
        }
        self.init(
            target: try ConfigurationGrammar.workload(namespace: space, name: name),
            port: try port.map { (port) throws(ConfigurationError) in try ConfigurationGrammar.port(port) })
    }
}

extension WorkloadConfiguration.Accept {
    /// `client` or `client:8080,8081`, optionally followed by `=GET /items/*, POST /orders`.
    package init(parsing text: String, namespace: String, trustDomain: String?) throws(ConfigurationError) {
        let parts: [Substring] = text.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
        let (name, list) = ConfigurationGrammar.nameAndPorts(String(parts[0]))
        var ports: [UInt16] = []
        for port in list?.split(separator: ",", omittingEmptySubsequences: false) ?? [] {
            ports.append(try ConfigurationGrammar.port(String(port)))
        }
        self.init(
            from: try ConfigurationGrammar.pattern(name, namespace: namespace, trustDomain: trustDomain),
            ports: ports, requests: parts.count == 2 ? try RequestRule.list(inline: parts[1]) : [])
    }
}

extension ConfigurationGrammar {
    private static let scheme = "spiffe://"

    /// Splits `client:8080,8081` at the colon.
    static func nameAndPorts(_ text: String) -> (name: String, ports: String?) {
        let start = text.index(text.startIndex, offsetBy: text.hasPrefix(scheme) ? scheme.count : 0)
        guard let colon = text[start...].firstIndex(of: ":") else { return (text, nil) }
        return (String(text[..<colon]), String(text[text.index(after: colon)...]))
    }

    /// `name`, `namespace/name` or `domain/namespace/name`, each of the last two parts possibly `*`;
    /// `spiffe://domain/ns/namespace/w/name`, as `mesh status` prints it; or `name.mesh`, as programs call it.
    package static func pattern(
        _ text: String, namespace: String, trustDomain: String?
    ) throws(ConfigurationError) -> IdentityPattern {
        do {
            let plain = try plainName(text, namespace: namespace)
            let pattern = try IdentityPattern(parsing: plain, namespace: namespace, trustDomain: trustDomain)
            if case .exactly(let space) = pattern.namespace { _ = try self.namespace(space) }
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
                fix: "write namespace/name, because other trust domains aren't supported yet")
        } catch {
            throw ConfigurationError(
                "\"\(text)\" is not a valid workload name",
                fix: labelFix(text)
                    ?? "write name or namespace/name, using a-z, 0-9 and -, or * for a whole part")
        }
    }

    /// Normalizes `text` to the slash-separated form.
    private static func plainName(_ text: String, namespace: String) throws(ConfigurationError) -> String {
        if text.hasPrefix(scheme) {
            let parts = text.dropFirst(scheme.count).split(separator: "/", omittingEmptySubsequences: false)
            guard parts.count == 5, parts[1] == "ns", parts[3] == "w" else {
                throw ConfigurationError(
                    "\"\(text)\" is not a valid workload identity",
                    fix: "write namespace/name, or spiffe://DOMAIN/ns/NAMESPACE/w/NAME")
            }
            return "\(parts[0])/\(parts[2])/\(parts[4])"
        }
        if text == MeshNames.state {
            throw ConfigurationError(
                "\(text) is the workload's own state, which needs no permission", fix: "remove it")
        }
        if text.hasSuffix(".mesh"), case .workload(let name) = MeshNames.read(text, namespace: namespace) {
            return name.description
        }
        // A trust domain stands first of three, and isn't a workload's to name otherwise.
        let parts = text.split(separator: "/", omittingEmptySubsequences: false).map(String.init)
        return (parts.dropLast(2) + parts.suffix(2).map(MeshNames.dashed)).joined(separator: "/")
    }
}
