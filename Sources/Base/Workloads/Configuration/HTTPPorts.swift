// The ports that `serves` declares as `http` or `grpc`, and the entries of `accepts` that apply to them.

import Identity
import Primitives

/// The protocol with which `serves` declares a port whose requests are inspected. Both values accept HTTP/1 and HTTP/2, because
/// many programs serve the two on one port.
package enum HTTPProtocol: String, Sendable {
    case http, grpc
}

extension WorkloadName {
    /// The pseudo-workload name that stands for all clients outside the mesh.
    package static let outsideClients: WorkloadName = try! WorkloadName(namespace: "outside", name: "clients")
}

extension PeerName {
    package static let outsideClients: PeerName = PeerName(.outsideClients)
}

extension WorkloadConfiguration {
    /// The program's ports whose HTTP requests are inspected. This set can't change while the program runs.
    package var httpProgramPorts: Set<UInt16> {
        Set(httpPorts.keys.map { programListeningPort(forDialled: $0).port })
    }

    /// Returns a served port's HTTP protocol, or nil if it has none. A port counts as HTTP if any HTTP port maps to the same
    /// program port, so that a second served port can't bypass the request rules.
    package func httpProtocol(of port: ServicePort) -> HTTPProtocol? {
        guard !httpPorts.isEmpty, port.protocol == .tcp else { return nil }
        return httpPorts[port]
            ?? httpPort(forProgramPort: programListeningPort(forDialled: port).port).flatMap { httpPorts[$0] }
    }

    package func isHTTP(_ port: ServicePort) -> Bool { httpProtocol(of: port) != nil }

    /// Returns whether calling sidecars send all requests of a connection to this HTTP port to the same instance.
    package func balancesByConnection(_ port: ServicePort) -> Bool {
        portsBalancedByConnection.contains {
            programListeningPort(forDialled: $0) == programListeningPort(forDialled: port)
        }
    }

    /// Whether this config uses HTTP syntax that old builds (up to commit fbf1f80b) can't read: `balance: connection`, or
    /// extended request rules.
    package var needsExtendedHTTPSyntax: Bool {
        !portsBalancedByConnection.isEmpty
            || accepts.contains { $0.requests.contains(where: \.needsExtendedHTTPSyntax) }
    }

    /// Parses and stores the value of `balance` for a port of `serves`.
    package mutating func setBalancing(_ text: String, of port: ServicePort) throws(ConfigurationError) {
        guard httpPorts[port] != nil else {
            throw ConfigurationError(
                "port \(port.port) has balance, but is not declared as http or grpc",
                fix: "remove balance: other ports are always balanced by connection")
        }
        switch text.lowercased() {
        case "connection": portsBalancedByConnection.insert(port)
        case "request": portsBalancedByConnection.remove(port)
        default:
            throw ConfigurationError("\"\(text)\" is not a way to balance", fix: "use request or connection")
        }
    }

    /// Returns the served HTTP port that maps to the program's port `target`, if there is one.
    package func httpPort(forProgramPort target: UInt16) -> ServicePort? {
        httpPorts.keys.filter { programListeningPort(forDialled: $0).port == target }.min()
    }

    /// Returns the port's protocol name as written in `serves`.
    func protocolName(of port: ServicePort) -> String {
        httpPorts[port]?.rawValue ?? "\(port.protocol)"
    }

    /// Returns whether `accept`, an entry of the config's `accepts` list, lets the workload `caller` connect to `port`. An entry
    /// with HTTP request rules opens only HTTP ports, because such rules can't be enforced on other ports.
    package func isCallerAllowed(_ caller: PeerName, on port: ServicePort, by accept: InboundAccessRule)
        -> Bool
    {
        accept.from.matches(caller) && (accept.ports.isEmpty || accept.ports.contains(port.port))
            && (accept.requests.isEmpty || isHTTP(port))
    }

    /// Returns the rules for the requests that a caller may send to an HTTP port, or nil if any request is allowed.
    package func requestRules(for caller: PeerName, at port: ServicePort) -> [RequestRule]? {
        guard caller != workload else { return nil }
        guard ConnectionEntryPoint(from: caller, to: workload, isMarkedOutside: false).isOutside else {
            let entries: [InboundAccessRule] = accepts.filter { isCallerAllowed(caller, on: port, by: $0) }
            return entries.contains { $0.requests.isEmpty } ? nil : entries.flatMap(\.requests)
        }
        // For clients outside the mesh, ignore the `accepts` entries that have no request rules. `mesh apply` adds such
        // unrestricted entries for the gateway and the sites.
        let rules: [RequestRule] = acceptRules(forSameProgramPortAs: port).filter {
            $0.from.matches(WorkloadName.outsideClients) || $0.from.matches(caller)
        }.flatMap(\.requests)
        return rules.isEmpty ? nil : rules
    }

    /// Returns the `accepts` entries that apply to any served port that maps to the same program port as `port`.
    private func acceptRules(forSameProgramPortAs port: ServicePort) -> [InboundAccessRule] {
        accepts.filter {
            $0.ports.isEmpty
                || $0.ports.contains {
                    programListeningPort(forDialled: ServicePort($0, .tcp))
                        == programListeningPort(forDialled: port)
                }
        }
    }

    // MARK: Checks

    /// Returns the HTTP port that a published port or a site leads to. `target` is the program's port, or a served port if the
    /// connection passes through a gateway.
    private func httpPort(forPublishedTarget target: UInt16) -> ServicePort? {
        httpPort(forProgramPort: target)
            ?? httpPort(forProgramPort: programListeningPort(forDialled: ServicePort(target, .tcp)).port)
    }

    func httpSettingErrors() -> [ValidationIssue] {
        var found: [ValidationIssue] = []
        for (index, accept) in accepts.enumerated() where !accept.requests.isEmpty {
            let plain: UInt16? = accept.ports.first { !isHTTP(ServicePort($0, .tcp)) }
            guard httpPorts.isEmpty || plain != nil else { continue }
            let port: UInt16 = plain ?? listedServedPorts.first?.port ?? 8080
            let error = ConfigurationError(
                "accepts has request rules for \(accept.from), but "
                    + (plain == nil ? "no port is" : "port \(port) is not")
                    + " declared as http or grpc",
                fix: "write serves: [{port: \(port), protocol: http}], or --serve \(port)/http")
            found.append(ValidationIssue(key: "accepts", index: index, error: error))
        }
        for (index, line) in publish.enumerated()
        where line.header != .none && line.callee == nil && httpPort(forPublishedTarget: line.target) != nil {
            let error = ConfigurationError(
                "publish sends the PROXY protocol to port \(line.target), which is declared as http",
                fix: "remove proxy, or declare the port as tcp")
            found.append(ValidationIssue(key: "publish", index: index, error: error))
        }
        return found
    }

    /// Warns about rules that restrict less than they appear to.
    package func httpWarnings() -> [ValidationIssue] {
        guard !httpPorts.isEmpty else { return [] }
        var found: [ValidationIssue] = []
        for (index, accept) in accepts.enumerated() where !accept.requests.isEmpty {
            guard let caller = accept.from.exactName,
                httpPorts.keys.contains(where: {
                    isCallerAllowed(caller, on: $0, by: accept) && requestRules(for: caller, at: $0) == nil
                })
            else { continue }
            let error = ConfigurationError(
                "the request rules for \(caller) have no effect",
                fix: caller == workload
                    ? "remove them: a workload's own instances may send any request"
                    : "narrow the other entry of accepts that allows this caller any request")
            found.append(ValidationIssue(key: "accepts", index: index, error: error))
        }
        let published: [UInt16] = publish.filter { $0.callee == nil && $0.port.protocol == .tcp }.map(
            \.target)
        let sites: [ServicePort] = placement.sites.flatMap { site in
            httpPorts.keys.filter {
                site.port == nil || site.port.flatMap(httpPort(forPublishedTarget:)) == $0
            }
        }
        for port in Set(published.compactMap(httpPort(forPublishedTarget:)) + sites).sorted() {
            let entries: [InboundAccessRule] = acceptRules(forSameProgramPortAs: port)
            guard let index = accepts.firstIndex(where: { !$0.requests.isEmpty && entries.contains($0) }),
                !entries.contains(where: { $0.from.matches(WorkloadName.outsideClients) })
            else { continue }
            let error = ConfigurationError(
                "port \(port.port) has request rules, but outside clients may send it any request",
                fix:
                    "add {from: outside/clients, requests: [\"GET /*\"]} to accepts, or outside/clients alone to confirm this"
            )
            found.append(ValidationIssue(key: "accepts", index: index, error: error))
        }
        return found
    }
}

extension ConfigurationKey {
    /// Returns a copy of this config key whose command-line flag can be repeated for the same calling workload. Each repetition
    /// adds more HTTP request rules.
    func allowingRepeatedRequestRules() -> ConfigurationKey {
        ConfigurationKey(
            name: name, form: form, change: change, flag: flag, example: example, explanation: explanation,
            read: read, value: value, differs: differs, copy: copy,
            extend: { additions, configuration in
                extend(additions, &configuration)
                let restricted: [PeerPattern] = additions.accepts.filter { !$0.requests.isEmpty }.map(
                    \.from)
                for entry in additions.accepts
                where restricted.contains(entry.from) && !configuration.accepts.contains(entry) {
                    configuration.accepts.append(entry)
                }
            })
    }
}

// MARK: - Canonical form

// Earlier releases skip unknown keys, but check the length of the arrays encoded below. The HTTP settings lengthen these arrays,
// so earlier releases reject a config with HTTP ports instead of running it without its request rules.

extension WorkloadConfiguration {
    func encodedServedPort(of port: ServicePort) -> CBOR {
        .array(
            [.unsigned(UInt64(port.port)), .unsigned(UInt64(port.protocol.rawValue))]
                + (httpPorts[port].map { [.text($0.rawValue)] } ?? [])
                + (portsBalancedByConnection.contains(port) ? [.bool(true)] : []))
    }

    mutating func addServedPort(decoding item: CBOR) throws(CBORError) {
        let row = try CBORFields(array: item, of: "serves")
        let served = try ServicePort(row.integer(0), row.enumCase(1))
        try row.require(served.port > 0 || served.protocol == .tcp)
        serves.append(served)
        guard row.count > 2 else { return }
        try row.require(
            (row.count == 3 || row.count == 4 && row.isTrue(3)) && served.protocol == .tcp && served != .any)
        httpPorts[served] = try row.enumCase(2) as HTTPProtocol
        if row.count == 4 { portsBalancedByConnection.insert(served) }
    }
}

extension WorkloadConfiguration.InboundAccessRule {
    var encodedEntry: CBOR {
        .array(
            [.text(from.description), .array(ports.map { .unsigned(UInt64($0)) })]
                + (requests.isEmpty ? [] : [.texts(requests.map(\.description))]))
    }

    init(row item: CBOR) throws(CBORError) {
        let row = try CBORFields(array: item, of: "accepts")
        from = try row.text(0, as: PeerPattern.init(written:))
        ports = try row.list(1) { $0.asPort }
        requests = row.has(2) ? try row.texts(2) { try RequestRule(parsing: $0) } : []
        try row.require(row.count == (requests.isEmpty ? 2 : 3))
    }

    /// This `accepts` entry and its HTTP request rules, written as in the command-line flag.
    var spellingWithRequests: String {
        "\(from)" + (ports.isEmpty ? "" : ":" + ports.map(String.init).joined(separator: ",")) + "="
            + requests.map(\.description).joined(separator: ", ")
    }
}
