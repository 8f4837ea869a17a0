// Translates Kubernetes Services into the names and ports by which callers inside and outside the mesh reach workloads.

import Identity
import Workloads

struct KubernetesServiceConverter {
    /// A workload to which a Kubernetes Service may route, with the Pod's labels by which Services select it.
    struct BackendWorkload {
        var object: ManifestObject
        var member: NetworkPolicyWorkload
        /// The Pod's own DNS name: a per-instance name such as `web-0`, or its `hostname`.
        var hostName: String?
        /// The name of the Kubernetes Service under which `hostName` resolves in DNS.
        var subdomain: String?
        /// Maps each port that a Service exposes to the program's target port.
        var dialled: [ServicePort: UInt16] = [:]
    }

    /// A Service and the workloads that it routes to.
    struct Route {
        var service: ManifestObject
        var callees: [BackendWorkload]
    }

    private(set) var callees: [BackendWorkload]
    private(set) var routes: [Route] = []
    private(set) var relays: [KubernetesServiceRelay] = []
    private(set) var findings: [ComposeFinding] = []
    private let objects: ManifestObjects

    init(_ callees: [BackendWorkload], _ objects: ManifestObjects) {
        self.callees = callees
        self.objects = objects
        for service in objects.objects(ofKind: .service) {
            // An ExternalName Service has no Pods.
            if service.spec?["type"]?.text == "ExternalName" { continue }
            recordingErrors(service) { (names) throws(FileLineDiagnostic) in try names.addService(service) }
        }
        // Refresh each route's copies of its callees, because port mappings added by one Service also affect the other Services.
        for index in routes.indices {
            routes[index].callees = routes[index].callees.compactMap { callee in
                self.callees.first { $0.member.name == callee.member.name }
            }
        }
    }

    /// Converts a name to environment variable style, so that `redis-master` becomes `REDIS_MASTER`.
    static func environmentVariableName(_ name: String) -> String {
        String(name.uppercased().map { $0.isLetter || $0.isNumber ? $0 : "_" })
    }

    private mutating func recordingErrors(
        _ object: ManifestObject,
        _ body: (inout KubernetesServiceConverter) throws(FileLineDiagnostic) -> Void
    ) {
        do throws(FileLineDiagnostic) { try body(&self) } catch {
            findings.append(
                ComposeFinding(
                    file: error.file ?? object.value.source.path, line: error.line, key: object.title,
                    fate: .refused(error.error.what, fix: error.error.fix)))
        }
    }

    private mutating func addFinding(_ service: ManifestObject, _ key: String, _ fate: ComposeKey.Handling) {
        let value = service.spec?.entries.first { $0.key == key }
        findings.append(
            ComposeFinding(
                file: service.value.source.path, line: value?.line ?? service.line,
                key: "\(service.title).\(key)",
                fate: fate))
    }

    // MARK: Ports

    private mutating func addService(_ service: ManifestObject) throws(FileLineDiagnostic) {
        guard let wanted = service.spec?["selector"], !wanted.entries.isEmpty else {
            return addFinding(
                service, "selector",
                .otherwise("the Service has no endpoints, because it selects no workloads"))
        }
        let selector = LabelSelector(plain: wanted)
        let found = callees.indices.filter {
            callees[$0].object.kind != .service && callees[$0].object.namespace == service.namespace
                && selector.matches(callees[$0].member.labels)
        }
        guard !found.isEmpty else {
            return addFinding(
                service, "selector",
                .otherwise(
                    "the Service has no endpoints, because no workload in these files has "
                        + "\(selector.displayText); apply the workload's file too"
                ))
        }
        var led: [BackendWorkload] = []
        for index in found {
            var ports: [(port: ServicePort, own: UInt16)] = []
            for port in service.spec?["ports"]?.items ?? [] {
                let number = ServicePort(
                    try (port["port"] ?? port).requirePort("port"),
                    try port["protocol"]?.requireProtocol() ?? .tcp)
                ports.append(
                    (
                        number,
                        try KubernetesServiceConverter.targetPort(
                            port["targetPort"], number, callees[index].member)
                    ))
            }
            if ports.contains(where: { callees[index].dialled[$0.port] ?? $0.own != $0.own }) {
                led.append(
                    try addPortForwardingWorkload(ports, to: index, service, isOnlyBackend: found.count == 1))
            } else {
                for (port, own) in ports { callees[index].mapPort(port, to: own) }
                led.append(callees[index])
            }
        }
        routes.append(Route(service: service, callees: led))
    }

    /// Creates a forwarding workload for a Service whose port mapping conflicts with another Service's. A workload has one
    /// address, on which each port maps to a single target. Network policies treat the forwarder like the workload that it
    /// forwards to.
    private mutating func addPortForwardingWorkload(
        _ ports: [(port: ServicePort, own: UInt16)], to index: Int, _ service: ManifestObject,
        isOnlyBackend isOnly: Bool
    ) throws(FileLineDiagnostic) -> BackendWorkload {
        let member = callees[index].member
        let targets = Set(ports.map(\.own)).sorted().map { ServicePort($0, .tcp) }
        let labels = (isOnly ? [service.name] : []) + ["\(service.name)-to-\(member.name.name)"]
        let name = labels.compactMap {
            try? WorkloadName(namespace: service.namespace, name: ProgramName.sanitized($0))
        }
        .first { name in !callees.contains { $0.member.name == name } }
        guard let name, ports.allSatisfy({ $0.port.protocol == .tcp }),
            targets.allSatisfy({ callees[index].dialled[$0] ?? $0.port == $0.port })
        else {
            throw (service.spec?["ports"] ?? service.value).errorAtLocation(
                "another Service maps one of these ports of \(member.name) to a different target",
                fix: "change the port of one Service")
        }
        for target in targets { callees[index].mapPort(target, to: target.port) }
        let own = callees[index].member.ports.filter { targets.contains($0.port) }
        var relay = BackendWorkload(
            object: service, member: NetworkPolicyWorkload(name: name, labels: member.labels, ports: own))
        for (port, own) in ports { relay.mapPort(port, to: own) }
        callees.append(relay)
        relays.append(
            KubernetesServiceRelay(
                service: service, name: name, callee: member.name, ports: targets.map(\.port)))
        addFinding(
            service, "ports",
            .otherwise(
                "another Service maps the same port of \(member.name.name) to a different target, so the "
                    + "workload \(name.name) "
                    + "forwards these connections"))
        return relay
    }

    /// Resolves `targetPort`, which is a number or the name of a container port, and defaults to the Service's port.
    private static func targetPort(
        _ value: ComposeValue?, _ port: ServicePort, _ member: NetworkPolicyWorkload
    ) throws(FileLineDiagnostic) -> UInt16 {
        guard let value, let text = value.text, text != "0" else { return port.port }
        if let number = UInt16(text) { return number }
        if let named = member.ports.first(where: { $0.name == text && $0.port.protocol == port.protocol }) {
            return named.port.port
        }
        let names = member.ports.map(\.name).filter { !$0.isEmpty }
        throw value.errorAtLocation(
            "\(member.name) has no port \(text)",
            fix: SpellingSuggestion.closestMatch(to: text, in: names).map { "did you mean \($0)?" }
                ?? "add {name: \(text), containerPort: …} to its container")
    }

    // MARK: DNS names

    /// Returns the DNS names by which workloads in `namespace` reach the Services.
    func dnsNames(in namespace: String) -> [NameAlias] {
        var names: [NameAlias] = []
        func addDNSAliases(_ name: String, of service: ManifestObject, _ target: NameAlias.Target) {
            let whole = "\(name).\(service.namespace)"
            let own = service.namespace == namespace ? [name] : []
            for text in own + [whole, "\(whole).svc", "\(whole).svc.cluster.local"] {
                // Skip the alias if it is already the workload's own name.
                if case .workload(let peer) = target, peer.local?.name == text,
                    peer.local?.namespace == namespace
                {
                    continue
                }
                let known = NameAlias(text.lowercased(), target)
                if !names.contains(known) { names.append(known) }
            }
        }
        for route in routes {
            for callee in route.callees {
                addDNSAliases(route.service.name, of: route.service, .workload(callee.member.name))
            }
            // Give each workload of a headless Service its own DNS name. These names tell a sidecar that the Service's name
            // resolves to all the workloads.
            let isGroup = route.service.spec?["clusterIP"]?.text == "None" && route.callees.count > 1
            for callee in route.callees {
                let own = callee.subdomain == route.service.name ? callee.hostName : nil
                guard let hostName = own ?? (isGroup ? callee.member.name.name : nil) else { continue }
                addDNSAliases(
                    "\(hostName).\(route.service.name)", of: route.service, .workload(callee.member.name))
            }
        }
        for route in routes {
            for known in KubernetesServiceConverter.srvRecords(route, in: namespace)
            where !names.contains(known) {
                names.append(known)
            }
        }
        for service in objects.objects(ofKind: .service) where service.spec?["type"]?.text == "ExternalName" {
            guard let outside = service.spec?["externalName"]?.text?.lowercased() else { continue }
            let own = names.filter { $0.name == outside }
            if own.isEmpty, !outside.hasSuffix(".svc.cluster.local") {
                addDNSAliases(
                    service.name, of: service,
                    NetworkAddressSyntax.isAddress(outside) ? .address(outside) : .host(outside))
            }
            for name in own { addDNSAliases(service.name, of: service, name.target) }
        }
        return names
    }

    /// Returns the SRV records for a Service's named ports, such as `_http._tcp.web`.
    private static func srvRecords(_ route: Route, in namespace: String) -> [NameAlias] {
        let service = route.service
        let whole = "\(service.name).\(service.namespace).svc.cluster.local"
        // A headless Service resolves to its individual instances.
        let isHeadless = service.spec?["clusterIP"]?.text == "None"
        let single = route.callees.filter { $0.subdomain == service.name }.compactMap(\.hostName)
        let hosts = isHeadless && !single.isEmpty ? single.map { "\($0).\(whole)" } : [whole]
        var names: [NameAlias] = []
        for port in service.spec?["ports"]?.items ?? [] {
            guard let name = port["name"]?.text, let number = port["port"]?.text.flatMap({ UInt16($0) })
            else {
                continue
            }
            let label = "_\(name)._\((port["protocol"]?.text ?? "TCP").lowercased())."
            let locations = [label + whole] + (service.namespace == namespace ? [label + service.name] : [])
            for location in locations {
                names += hosts.map {
                    NameAlias(location.lowercased(), .service($0.lowercased(), port: number))
                }
            }
        }
        return names
    }

    /// Returns the names of the headless Services that select the workload. These names resolve to its individual instances.
    func headlessServiceNames(selecting name: WorkloadName) -> [String] {
        routes.filter { route in
            route.service.spec?["clusterIP"]?.text == "None"
                && route.callees.contains { $0.member.name == name }
        }.map { $0.service.name.lowercased() }
    }

    /// Returns whether a Service sets `publishNotReadyAddresses` for the workload, as needed by programs that discover their
    /// peers before they are ready.
    func publishesNotReadyAddresses(_ name: WorkloadName) -> Bool {
        routes.contains { route in
            route.service.spec?["publishNotReadyAddresses"]?.text?.lowercased() == "true"
                && route.callees.contains { $0.member.name == name }
        }
    }

    // MARK: Published ports

    /// Returns the host ports that NodePort and LoadBalancer Services publish, keyed by target workload.
    mutating func publishedHostPorts(
        _ policies: NetworkPolicies, _ freePort: ManifestPlan.FreePort
    ) -> [WorkloadName: [PortPublication]] {
        var found: [WorkloadName: [PortPublication]] = [:]
        let named = objects.objects(ofKind: .service).flatMap { $0.spec?["ports"]?.items ?? [] }.compactMap {
            port in
            (port["nodePort"]?.text).flatMap { UInt16($0) }.map {
                ServicePort($0, (try? port["protocol"]?.requireProtocol()) ?? .tcp)
            }
        }
        func free(_ name: WorkloadName, _ open: PortPublication, _ range: ClosedRange<UInt16>) -> UInt16? {
            Set(named).findFreePortOutsideSet(in: range, flowProtocol: open.port.protocol) {
                freePort(name, open, $0)
            }
        }
        for route in routes {
            let type = route.service.spec?["type"]?.text ?? "ClusterIP"
            guard type == "NodePort" || type == "LoadBalancer", let callee = route.callees.first else {
                continue
            }
            if route.callees.count > 1 {
                addFinding(
                    route.service, "type",
                    .otherwise("outside clients reach only \(callee.member.name.name)"))
            }
            recordingErrors(route.service) { (names) throws(FileLineDiagnostic) in
                for port in route.service.spec?["ports"]?.items ?? [] {
                    guard
                        let open = try names.makePublishedPort(
                            port, route.service, callee.member, policies, free)
                    else {
                        continue
                    }
                    found[callee.member.name, default: []].append(open)
                }
            }
        }
        return found
    }

    private mutating func makePublishedPort(
        _ port: ComposeValue, _ service: ManifestObject, _ member: NetworkPolicyWorkload,
        _ policies: NetworkPolicies,
        _ freePort: ManifestPlan.FreePort
    ) throws(FileLineDiagnostic) -> PortPublication? {
        let number = ServicePort(
            try (port["port"] ?? port).requirePort("port"), try port["protocol"]?.requireProtocol() ?? .tcp)
        let own = member.targetPort(number)
        var open = PortPublication(port: number, target: own.port)
        if let clients = try KubernetesServiceConverter.allowedClients(
            policies.allowedClients(of: member, at: own), service)
        {
            guard !clients.isEmpty else {
                addFinding(
                    service, "type",
                    .otherwise(
                        "\(number.port) isn't published, because a NetworkPolicy of \(member.name.name) "
                            + "denies all outside clients"
                    ))
                return nil
            }
            open.from = clients
        }
        // A LoadBalancer is published on the Service's own port.
        guard service.spec?["type"]?.text == "NodePort" else { return open }
        if let wanted = port["nodePort"], !wanted.isNull, wanted.text != "0" {
            open.port = ServicePort(try wanted.requirePort("nodePort"), number.protocol)
        } else {
            guard let free = freePort(member.name, open, 30_000...32_767) else {
                throw port.errorAtLocation("no host port is free for \(number.port)", fix: "set nodePort")
            }
            open.port = ServicePort(free, number.protocol)
            addFinding(
                service, "ports",
                .otherwise("\(number.port) is published on the free host port \(free)"))
        }
        return open
    }

    /// Returns the client networks that both the network policies (`allowed`) and the Service's `loadBalancerSourceRanges` allow.
    /// Returns nil if all clients are allowed.
    private static func allowedClients(
        _ allowed: [IPNetwork]?, _ service: ManifestObject
    ) throws(FileLineDiagnostic) -> [IPNetwork]? {
        var ranges: [IPNetwork] = []
        for item in service.spec?["loadBalancerSourceRanges"]?.items ?? [] {
            let text = try item.requireString("loadBalancerSourceRanges")
            ranges.append(
                try item.withSourceLocation { () throws(ConfigurationError) in try IPNetwork(parsing: text) })
        }
        guard !ranges.isEmpty else { return allowed }
        return allowed.map { $0.flatMap { network in ranges.compactMap(network.intersection) } } ?? ranges
    }
}

extension KubernetesServiceConverter.BackendWorkload {
    /// Records that connections to the Kubernetes Service's `port` go to `own`, the port on which the program listens.
    fileprivate mutating func mapPort(_ port: ServicePort, to own: UInt16) {
        dialled[port] = own
        if own != port.port {
            member.targets[port] = own
        } else if !member.ports.contains(where: { $0.port == port }) {
            member.ports.append(.init(name: "", port: port))
        }
    }
}
