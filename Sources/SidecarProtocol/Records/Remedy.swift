// Advice for a refusal: which line in which workload's configuration would allow it.

import Identity
import Primitives
import Workloads

package struct Remedy: Hashable, Sendable, CustomStringConvertible {
    package let description: String

    /// The parties and the rule of a refusal, as records give them.
    package struct Refusal {
        package var rule: String
        package var direction: FlowDirection
        package var source: WorkloadName?
        /// Nil outside the mesh.
        package var destination: WorkloadName?
        /// A destination outside the mesh: `example.com`, `192.0.2.1:443`.
        package var address: String
        /// 0 where only a name was asked for.
        package var port: UInt16
        package var flowProtocol: FlowProtocol
        /// The callee's configuration, where it is at hand.
        @Boxed package var callee: WorkloadConfiguration?

        package init(
            rule: String, direction: FlowDirection, source: WorkloadName?, destination: WorkloadName?,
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

        /// The port as `serves` has it.
        fileprivate var served: String { "\(port)" + (flowProtocol == .udp ? "/udp" : "") }
    }

    /// Nil where no line of a configuration decides.
    package init?(_ refusal: Refusal) {
        guard let source = refusal.source else { return nil }
        if let text = Remedy.ofMulticast[refusal.rule] {
            description = text
            return
        }
        if refusal.destination == nil {
            guard refusal.rule.hasPrefix(Remedy.noEgress) else { return nil }
            description = Remedy.egress(refusal)
            return
        }
        guard let destination = refusal.destination else { return nil }
        let port = refusal.port
        let caller = Remedy.spell(source, from: destination)
        let rule = String(refusal.rule.dropFirst(refusal.rule.hasPrefix("callee: ") ? "callee: ".count : 0))
        switch rule {
        case "no rule in calls":
            let target = Remedy.spell(destination, from: source) + (port == 0 ? "" : ":\(port)")
            description = "add --call \(target), or calls: [\(target)] to its file"
        case "no rule in accepts": description = Remedy.add([("accept", caller)], to: destination)
        case "not in serves", Remedy.notServed:
            description = Remedy.serve(refusal, for: source, at: destination)
        case "workload has no name": description = "give the callee a name: --name NAME"
        case Remedy.notRunning:
            description =
                "start \(destination.name), with --name \(destination.name)"
                + (port == 0 ? "" : " --serve \(refusal.served)") + " --accept \(caller)"
        case Remedy.unknownOrigin: description = "run mesh upgrade on the host of \(destination.name)"
        case Remedy.notReached: description = "see mesh ping \(destination.name) for the cause"
        case Remedy.down: description = "see the output of \(destination.name): nothing listens there"
        default:
            guard let advice = Remedy.policy(rule, from: source, to: destination, port: port) else {
                return nil
            }
            description = advice
        }
    }

    fileprivate init?(
        _ refusal: RequestRefusal, of request: String, from peer: WorkloadName, to callee: WorkloadName
    ) {
        let way = WayIn(from: peer, to: callee, isMarkedOutside: refusal == .noOutsideRule)
        let caller: String = Remedy.spell(way.isOutside ? .outsideClients : peer, from: callee)
        switch refusal {
        // The reason itself says what is wrong.
        case .failure: return nil
        case .ambiguousPath:
            description = "send the path without . or .. segments, #, %00, invalid escapes, or %2F after ;"
        case .policy: description = Remedy.changePolicy
        case .noRule, .noOutsideRule:
            // The path is the client's text, and must not turn into a suggested wildcard.
            description =
                request.contains(where: "*\\$".contains)
                ? "add a rule for this path to the requests of \(caller) in the accepts of \(callee.name)"
                : "add {from: \(caller), requests: [\"\(request)\"]} to the accepts of \(callee.name)"
        }
    }

    /// - Parameter lines: each flag without its dashes, and its value.
    private static func add(_ lines: [(flag: String, value: String)], to callee: WorkloadName) -> String {
        let flags = lines.map { "--\($0.flag) \($0.value)" }.joined(separator: " ")
        let keys = lines.map { "\($0.flag)s: [\($0.value)]" }.joined(separator: " and ")
        return "add \(flags) to \(callee.name), or \(keys) to the file of \(callee.name)"
    }

    /// A callee without `serves` serves the ports on which it listens, and a line there would close all others.
    private static func serve(_ refusal: Refusal, for source: WorkloadName, at name: WorkloadName) -> String {
        let port = ServicePort(refusal.port, refusal.flowProtocol)
        // The kernel chooses a high UDP port, and another one the next time.
        let needsAny =
            port.protocol == .udp
            && (port.port >= Limits.ephemeralPortsBegin || refusal.callee?.servesWhatListens == true)
        let serve = ("serve", needsAny ? "any" : refusal.served)
        let accept = ("accept", spell(source, from: name))
        guard let callee = refusal.callee else {
            return add([serve], to: name)
                + (port.protocol == .udp
                    ? "" : "; if serves isn't set, the program wasn't listening on that port")
        }
        let isAccepted = callee.accepts.contains {
            callee.admits(source, to: port, by: $0)
        }
        let isFound =
            callee.serves.contains(.any) || callee.isInRange(port)
            || callee.serves.isEmpty && port.protocol == .tcp
        let lines = (isFound || callee.serves.contains(port) ? [] : [serve]) + (isAccepted ? [] : [accept])
        guard lines.isEmpty else { return add(lines, to: name) }
        guard isFound, !callee.serves.contains(port) else { return "\(name.name) now serves this port" }
        // A first line in `serves` ends the search for other ports.
        let others = callee.serves.isEmpty ? " and its other ports" : ""
        return "\(name.name) serves the ports it listens on, but wasn't listening on \(port) at the time; a"
            + " port bound only to 127.0.0.1 needs --serve \(refusal.served)\(others)"
    }

    /// - Parameter rule: `policy 3 locks[0] shop/web: a reason`, `policy 3 deny[1] "a name"` and their like.
    private static func policy(_ rule: String, from: WorkloadName, to: WorkloadName, port: UInt16) -> String?
    {
        let words = rule.split(separator: " ")
        guard words.count > 3, words[0] == "policy" else { return nil }
        if words[2].hasPrefix("locks[") {
            // The rule may be a peer's text.
            let text = String(words[3].prefix { $0 != ":" })
            let pattern = try? IdentityPattern(parsing: text, namespace: to.namespace, trustDomain: nil)
            return pattern.map { "remove the lock with mesh policy unlock '\($0)'" }
        }
        if words[2].hasPrefix("deny[") { return changePolicy }
        if words[2] == PolicyRule.Kind.requests.rawValue {
            return "declare the port as http, or narrow that policy rule with to and ports"
        }
        guard words.dropFirst(2).joined(separator: " ") == unmatched else { return nil }
        return
            "add {allow: {from: \(from), to: \(to)\(port == 0 ? "" : ", ports: [\(port)]")}} to the policy's rules, "
            + "and run mesh policy apply"
    }

    private static func egress(_ refusal: Refusal) -> String {
        let line = refusal.port == 0 ? "\(refusal.address):443" : refusal.address
        do throws(ConfigurationError) {
            if let futility = try WorkloadConfiguration.Egress(parsing: line).futility { throw futility }
        } catch {
            if !WorkloadName.isLabel(MeshNames.dashed(refusal.address)) {
                return "no egress rule can allow it; \(error.fix)"
            }
        }
        guard refusal.port == 0 else {
            return "add --egress \(refusal.address), or egress: [\"\(refusal.address)\"] to its file"
        }
        let name = MeshNames.dashed(refusal.address)
        if WorkloadName.isLabel(name) {
            return
                "add --call \(name) for a workload, or --egress \(refusal.address):443 for an external host"
        }
        return "add --egress \(line) (adjust the port if needed), or egress: [\"\(line)\"] to its file"
    }

    /// As a configuration of `owner`'s namespace names it.
    private static func spell(_ name: WorkloadName, from owner: WorkloadName) -> String {
        name.namespace == owner.namespace ? name.name : name.description
    }

    // MARK: Rules that no configuration states

    /// The name of a policy's `unmatched: deny`, in records and on the wire: a format, and no message to reword.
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
    /// Nil for what was allowed, and where no line of a configuration would help.
    package var remedy: Remedy? {
        guard event == .denied || event == .refused || event == .repeated else { return nil }
        func workload(_ end: End) -> WorkloadName? { (try? SPIFFEIdentity(parsing: end.identity))?.workload }
        if let request = attempt?.request,
            let callee = workload(destination)
        {
            return Remedy(
                RequestRefusal(rule: rule), of: request, from: workload(source) ?? .outsideClients, to: callee
            )
        }
        return Remedy(
            Remedy.Refusal(
                rule: rule, direction: direction, source: workload(source),
                destination: workload(destination),
                address: destination.endpoint?.description ?? attempt?.name ?? "", port: port.port,
                flowProtocol: port.protocol))
    }

    /// For the person who started the workload; nil for what others were refused here.
    package var refusalMessage: String? {
        guard direction == .outbound, event == .denied, let attempt else { return nil }
        return "refused \(attempt.name): \(rule)" + (remedy.map { "; \($0)" } ?? "")
    }
}
