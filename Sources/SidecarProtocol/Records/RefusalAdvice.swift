// Advice for a refusal: which line in which workload's configuration would allow it.

import Identity
import Primitives
import Workloads

package struct RefusalAdvice: Hashable, Sendable, CustomStringConvertible {
    package let description: String

    /// A refused attempt as described by its flow record: the source, the destination and the rule.
    package struct RefusedAttempt {
        package var rule: String
        package var direction: FlowDirection
        package var source: PeerName?
        /// The destination workload, or nil if the destination is outside the mesh.
        package var destination: PeerName?
        /// A destination outside the mesh: `example.com`, `192.0.2.1:443`.
        package var address: String
        /// The destination port, or 0 if the attempt was only a name lookup.
        package var port: UInt16
        package var flowProtocol: FlowProtocol
        /// The callee's configuration, if it is available.
        @Boxed package var callee: WorkloadConfiguration?
        /// The name of the recording sidecar's pool, if it is known.
        package var ownPool: PoolName?

        package init(
            rule: String, direction: FlowDirection, source: PeerName?, destination: PeerName?,
            address: String, port: UInt16, flowProtocol: FlowProtocol = .tcp
        ) {
            self.rule = rule
            self.direction = direction
            self.source = source
            self.destination = destination
            self.address = address
            self.port = port
            self.flowProtocol = flowProtocol
        }

        /// The port as it would be written in `serves`.
        fileprivate var portSpecifier: String { "\(port)" + (flowProtocol == .udp ? "/udp" : "") }
    }

    /// Creates the advice for a refusal, or returns nil if there is no known fix.
    package init?(_ refusal: RefusedAttempt) {
        guard let peer = refusal.source else { return nil }
        if let text = RefusalAdvice.ofMulticast[refusal.rule] {
            description = text
            return
        }
        if refusal.destination == nil {
            guard refusal.rule.hasPrefix(RefusalAdvice.noEgress) else { return nil }
            description = RefusalAdvice.egressAdvice(refusal)
            return
        }
        guard let source = peer.local, let destination = refusal.destination?.local else {
            guard let callee = refusal.destination,
                let advice = RefusalAdvice.adviceBetweenPools(refusal, from: peer, to: callee)
            else { return nil }
            description = advice
            return
        }
        let port = refusal.port
        let caller = RefusalAdvice.relativeName(source, from: destination)
        let rule = String(refusal.rule.dropFirst(refusal.rule.hasPrefix("callee: ") ? "callee: ".count : 0))
        switch rule {
        case "no rule in calls":
            let target = RefusalAdvice.relativeName(destination, from: source) + (port == 0 ? "" : ":\(port)")
            description = "add --call \(target), or calls: [\(target)] to its file"
        case "no rule in accepts":
            description = RefusalAdvice.adviceToAddCalleeSettings([("accept", caller)], to: destination)
        case "not in serves", RefusalAdvice.notServed:
            description = RefusalAdvice.unservedPortAdvice(refusal, for: source, at: destination)
        case "workload has no name": description = "give the callee a name: --name NAME"
        case RefusalAdvice.notRunning:
            description =
                "start \(destination.name), with --name \(destination.name)"
                + (port == 0 ? "" : " --serve \(refusal.portSpecifier)") + " --accept \(caller)"
        case RefusalAdvice.unknownOrigin: description = "run mesh upgrade on the host of \(destination.name)"
        case RefusalAdvice.notReached: description = "see mesh ping \(destination.name) for the cause"
        case RefusalAdvice.down: description = "see the output of \(destination.name): nothing listens there"
        default:
            guard
                let advice = RefusalAdvice.adviceForPolicyDenial(
                    byRule: rule, from: peer, to: PeerName(destination), port: port)
            else {
                return nil
            }
            description = advice
        }
    }

    fileprivate init?(
        _ refusal: RequestRefusalReason, of request: String, from peer: PeerName, to callee: WorkloadName
    ) {
        let way = ConnectionEntryPoint(from: peer, to: callee, isMarkedOutside: refusal == .noOutsideRule)
        let caller: String =
            (way.isOutside ? .outsideClients : peer).local.map {
                RefusalAdvice.relativeName($0, from: callee)
            } ?? peer.description
        switch refusal {
        // No advice is needed, because the failure's reason already explains the problem.
        case .failure: return nil
        case .ambiguousPath:
            description = "send the path without . or .. segments, #, %00, invalid escapes, or %2F after ;"
        case .policy: description = RefusalAdvice.changePolicy
        case .noRule, .noOutsideRule:
            // Don't copy a path with special characters into the suggested rule. The path comes from the client, and must not
            // become a wildcard.
            description =
                request.contains(where: "*\\$".contains)
                ? "add a rule for this path to the requests of \(caller) in the accepts of \(callee.name)"
                : "add {from: \(caller), requests: [\"\(request)\"]} to the accepts of \(callee.name)"
        }
    }

    /// Returns advice to add settings to `callee`, both as flags and as config keys.
    ///
    /// - Parameter lines: each flag's name, without its dashes, and its value.
    private static func adviceToAddCalleeSettings(
        _ lines: [(flag: String, value: String)], to callee: WorkloadName
    )
        -> String
    {
        let flags = lines.map { "--\($0.flag) \($0.value)" }.joined(separator: " ")
        let keys = lines.map { "\($0.flag)s: [\($0.value)]" }.joined(separator: " and ")
        return "add \(flags) to \(callee.name), or \(keys) to the file of \(callee.name)"
    }

    /// Returns advice for a port that the callee doesn't serve. Without a `serves` setting, a callee serves the TCP ports on
    /// which it listens. The advice must allow for that, because adding a first entry to `serves` would close the other ports.
    private static func unservedPortAdvice(
        _ refusal: RefusedAttempt, for source: WorkloadName, at name: WorkloadName
    ) -> String {
        let port = ServicePort(refusal.port, refusal.flowProtocol)
        // Suggest `any` for a high UDP port, because the kernel chooses a different one each time.
        let needsAny =
            port.protocol == .udp
            && (port.port >= Limits.ephemeralPortsBegin || refusal.callee?.servesDetectedPorts == true)
        let serve = ("serve", needsAny ? "any" : refusal.portSpecifier)
        let accept = ("accept", relativeName(source, from: name))
        guard let callee = refusal.callee else {
            return adviceToAddCalleeSettings([serve], to: name)
                + (port.protocol == .udp
                    ? "" : "; if serves isn't set, the program wasn't listening on that port")
        }
        let isAccepted = callee.accepts.contains {
            callee.isCallerAllowed(PeerName(source), on: port, by: $0)
        }
        let isFound =
            callee.serves.contains(.any) || callee.isInServedPortRange(port)
            || callee.serves.isEmpty && port.protocol == .tcp
        let lines = (isFound || callee.serves.contains(port) ? [] : [serve]) + (isAccepted ? [] : [accept])
        guard lines.isEmpty else { return adviceToAddCalleeSettings(lines, to: name) }
        guard isFound, !callee.serves.contains(port) else { return "\(name.name) now serves this port" }
        // Mention the callee's other ports if `serves` is empty. Adding a first entry would stop them from being served automatically.
        let others = callee.serves.isEmpty ? " and its other ports" : ""
        return "\(name.name) serves the ports it listens on, but wasn't listening on \(port) at the time; a"
            + " port bound only to 127.0.0.1 needs --serve \(refusal.portSpecifier)\(others)"
    }

    /// Returns advice for a connection that the policy denied, or nil if there is no advice.
    ///
    /// - Parameter rule: the description of the denying rule, such as `policy 3 locks[0] shop/web: a reason` or `policy 3 deny[1]
    ///   "a name"`.
    static func adviceForPolicyDenial(
        byRule rule: String, from: PeerName, to: PeerName, port: UInt16
    )
        -> String?
    {
        let words = rule.split(separator: " ")
        guard words.count > 3, words[0] == "policy" else { return nil }
        if words[2].hasPrefix("locks[") {
            // Parse the pattern before putting it into the suggested command, because the rule's text may come from a peer.
            let text = String(words[3].prefix { $0 != ":" })
            let pattern = PeerPattern(written: text)
            return pattern.map { "remove the lock with mesh policy unlock '\($0)'" }
        }
        if words[2].hasPrefix("deny[") { return changePolicy }
        if words[2] == PolicyRule.Kind.requests.rawValue {
            return to.isForeign
                ? "narrow that policy rule with to, since it can't see the requests to another pool"
                : "declare the port as http, or narrow that policy rule with to and ports"
        }
        guard words.dropFirst(2).joined(separator: " ") == unmatched else { return nil }
        return
            "add {allow: {from: \(from), to: \(to)\(port == 0 ? "" : ", ports: [\(port)]")}} to the policy's rules, "
            + "and run mesh policy apply"
    }

    private static func egressAdvice(_ refusal: RefusedAttempt) -> String {
        let line = refusal.port == 0 ? "\(refusal.address):443" : refusal.address
        do throws(ConfigurationError) {
            if let futility = try WorkloadConfiguration.Egress(parsing: line).reasonNeverMatches {
                throw futility
            }
        } catch {
            if !WorkloadName.isDNSLabel(MeshDNSNames.replacingUnderscores(refusal.address)) {
                return "no egress rule can allow it; \(error.fix)"
            }
        }
        guard refusal.port == 0 else {
            return "add --egress \(refusal.address), or egress: [\"\(refusal.address)\"] to its file"
        }
        let name = MeshDNSNames.replacingUnderscores(refusal.address)
        if WorkloadName.isDNSLabel(name) {
            return
                "add --call \(name) for a workload, or --egress \(refusal.address):443 for an external host"
        }
        return "add --egress \(line) (adjust the port if needed), or egress: [\"\(line)\"] to its file"
    }

    /// Returns `name` as it would be written in the configuration of `owner`: without the namespace if both share it.
    private static func relativeName(_ name: WorkloadName, from owner: WorkloadName) -> String {
        name.namespace == owner.namespace ? name.name : name.description
    }

    // MARK: Built-in rule names

    /// The rule name for a policy's `unmatched: deny`. It is part of the record and wire formats, so it must not be reworded.
    static let unmatched = "no rule allows it"
    package static let noEgress = "no rule in egress"
    package static let noMulticast = "multicast and broadcast aren't carried"
    package static let noDiscovery = "mDNS and SSDP aren't relayed"
    private static let ofMulticast = [
        noMulticast: "configure the program with its peers' names, such as web.mesh",
        noDiscovery: "add --lan discover, or lan: discover to its file",
    ]
    static let unmatchedRequest: String = "no rule allows this request"
    private static let changePolicy: String =
        "a workload's config cannot override the policy; change that policy rule, and run mesh policy apply"
    static let unknownOrigin: String =
        "the callee's release can't apply the policy's request rules to forwarded outside clients"
    package static let notServed = "callee doesn't serve this port"
    package static let notRunning = "callee isn't running"
    package static let notReached = "callee isn't reached"
    package static let down = "nothing listens on the callee's port"
}

extension FlowRecord {
    /// Advice on how to allow this refused attempt. Nil if the attempt was allowed, or if there is no known fix.
    package var remedy: RefusalAdvice? {
        guard event == .denied || event == .refused || event == .repeated else { return nil }
        if let request = attempt?.request, let callee = destination.name?.local {
            return RefusalAdvice(
                RequestRefusalReason(rule: rule), of: request, from: source.name ?? .outsideClients,
                to: callee
            )
        }
        var refusal =
            RefusalAdvice.RefusedAttempt(
                rule: rule, direction: direction, source: source.name,
                destination: destination.name,
                address: destination.endpoint?.description ?? attempt?.name ?? "", port: port.port,
                flowProtocol: port.protocol)
        refusal.ownPool = ownPool
        return RefusalAdvice(refusal)
    }

    /// The message that tells the workload's operator about a refused outbound attempt. Nil for all other records.
    package var refusalMessage: String? {
        guard direction == .outbound, event == .denied, let attempt else { return nil }
        return "refused \(attempt.name): \(rule)" + (remedy.map { "; \($0)" } ?? "")
    }
}
