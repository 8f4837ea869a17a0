// An entry of `names`: a DNS alias that a workload can use in addition to the names in the mesh.

import Identity
import Primitives

package struct NameAlias: Hashable, Sendable {
    package enum Target: Hashable, Sendable {
        case workload(PeerName)
        /// A literal address, which `egress` has to allow.
        case address(String)
        /// A host name outside the mesh, which `egress` has to allow, too.
        case host(String)
        /// A host and port, which are returned in answers to SRV queries.
        case service(String, port: UInt16)

        package static func workload(_ name: WorkloadName) -> Target { .workload(PeerName(name)) }
    }

    /// The alias, in lower case and without a trailing dot.
    package var name: String
    package var target: Target

    package init(_ name: String, _ target: Target) {
        self.name = name
        self.target = target
    }

    package var spelling: String {
        switch target {
        case .workload(let workload): "\(name)=\(workload)"
        case .address(let text), .host(let text): "\(name)=\(text)"
        case .service(let host, let port): "\(name)=\(host):\(port)"
        }
    }
}

extension ConfigurationGrammar {
    /// Parses an alias: `database=db`, `database=shop/db`, `printer=192.0.2.7` or `mail=mail.example.com`.
    package static func parseNameAlias(_ text: String, namespace: String) throws(ConfigurationError)
        -> NameAlias
    {
        guard let end = text.firstIndex(of: "=") else {
            throw ConfigurationError("the alias \"\(text)\" has no target", fix: "write {database: db}")
        }
        var name = text[..<end].lowercased()
        if name.hasSuffix(".") { name.removeLast() }
        let labels = name.split(separator: ".", omittingEmptySubsequences: false)
        let isName =
            name.utf8.count <= 253
            && labels.allSatisfy { label in
                (1...63).contains(label.utf8.count)
                    && label.utf8.allSatisfy {
                        NetworkAddressSyntax.isAlphanumeric($0) || "-_".utf8.contains($0)
                    }
            }
        guard isName, labels.last != "mesh", name != "localhost" else {
            throw ConfigurationError(
                "\"\(name)\" is not a valid alias",
                fix: "use letters, digits, -, _ and dots, but neither localhost nor a name that ends in .mesh"
            )
        }
        let target = String(text[text.index(after: end)...])
        if NetworkAddressSyntax.isAddress(target) { return NameAlias(name, .address(target)) }
        if labels[0].hasPrefix("_"), let colon = target.lastIndex(of: ":") {
            let host = target[..<colon].lowercased()
            guard NetworkAddressSyntax.isHostName(host) else {
                throw ConfigurationError(
                    "\"\(host)\" is not a valid hostname", fix: "write {_http._tcp.web: web:80}")
            }
            return NameAlias(
                name, .service(host, port: try parsePort(String(target[target.index(after: colon)...]))))
        }
        if target.contains("."), NetworkAddressSyntax.isHostName(target.lowercased()),
            !target.lowercased().hasSuffix(".mesh")
        {
            return NameAlias(name, .host(target.lowercased()))
        }
        guard target.count(where: { $0 == "/" }) <= 2 else {
            throw ConfigurationError(
                "\"\(target)\" is neither a workload nor an address",
                fix:
                    "write NAME, NAMESPACE/NAME, POOL/NAMESPACE/NAME, 192.0.2.7 or a fully qualified hostname"
            )
        }
        return NameAlias(name, .workload(try parsePeerName(target, namespace: namespace)))
    }
}
