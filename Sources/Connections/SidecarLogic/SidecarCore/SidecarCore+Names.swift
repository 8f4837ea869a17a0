// Answers the workload's DNS queries, and opens listeners on the virtual addresses in the answers.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    mutating func handleNameQuery(_ query: DNSQueryID, _ question: NameServiceQuery) {
        let namespace = configuration.workload.namespace
        if question.type == DNSQuestion.services {
            let places = srvTargets(named: question.name)
            if !places.isEmpty { return effects.append(.answer(query, .services(places))) }
        }
        if let answer = resolveWorkloadGroupName(question, queryID: query) {
            return effects.append(.answer(query, answer))
        }
        let spoken: String = question.name
        var question = question
        question.name = expandShortDNSName(question.name, query)
        if configuration.hasState, question.name == MeshDNSNames.state {
            let address = NameServiceAnswer.address(ranges.own.stateEndpoint.address)
            return effects.append(.answer(query, question.kind == .a ? address : .noData))
        }
        switch MeshDNSNames.parse(question.name, namespace: namespace) {
        case .workload(let name): handleNameQuery(query, question, about: PeerName(name), .workload(spoken))
        case .foreign(let name): handleNameQuery(query, question, about: resolved(name), .workload(spoken))
        case .version(let name, let version):
            handleNameQuery(query, question, about: PeerName(name), .version(version))
        case .instance(let name, let label):
            handleNameQuery(query, question, about: PeerName(name), .instance(label, otherwise: nil))
        case .meshOther:
            effects.append(.answer(query, question.name == "mesh" ? .noData : .nameError))
        case .reverse(let address) where !isInMesh(address):
            effects.append(.answer(query, answerToExternalReverseQuery(question, about: address)))
        case .reverse(let address):
            guard question.kind == .ptr else { return effects.append(.answer(query, .noData)) }
            if configuration.hasState, address == ranges.own.stateEndpoint.address {
                return effects.append(.answer(query, .pointer(MeshDNSNames.state)))
            }
            effects.append(.answer(query, resolveVirtualAddressToName(address)))
        case .outside:
            guard spoken == question.name, !egress.isHostListedInEgress(spoken),
                let (name, subject) = parseInstanceDNSName(spoken, query)
            else { return handleExternalQuery(query, question) }
            handleNameQuery(query, question, about: name, subject)
        }
    }

    private mutating func resolveVirtualAddressToName(_ address: IPAddress) -> NameServiceAnswer {
        guard let asked = addresses?.ipv4Address(for: address), let workload = addresses?.peer(at: asked)
        else {
            return .nameError
        }
        let tag: InstanceAddressHashInput? = addresses?.instanceTag(at: asked)
        // A calling workload has two forms of address: its mesh address and a loopback form. Remember which form this reverse
        // lookup used, and return that form in forward lookups. Programs often do both lookups and compare the addresses.
        if callers[workload] != nil, let own = tag == nil ? asked : addresses?.address(of: workload) {
            callers[workload] =
                tag != nil && VirtualAddressTable.isLoopbackSourceAddress(asked)
                ? VirtualAddressTable.sourceAddressForLoopbackDelivery(from: own) : own
        }
        return .pointer(
            MeshDNSNames.dnsName(
                workload, version: addresses?.version(at: asked), instance: tag?.label,
                namespace: configuration.workload.namespace))
    }

    /// Expands a short DNS name. An alias from the `names` setting becomes its target, and `db` becomes `db.mesh` if that is a
    /// known workload. Otherwise, the host's search domains are appended in turn, and the first result that `egress` lists is
    /// used. Any other name is returned unchanged.
    func expandShortDNSName(_ name: String, _ query: DNSQueryID) -> String {
        switch aliasTarget(of: name, query) {
        case .workload(let workload):
            return MeshDNSNames.dnsName(workload, namespace: configuration.workload.namespace)
        case .host(let host): return host
        case .address, .service, nil: break
        }
        guard !name.contains("."), !egress.isHostListedInEgress(name) else { return name }
        let full = name + ".mesh"
        if configuration.hasState, full == MeshDNSNames.state { return full }
        if case .workload(let workload) = MeshDNSNames.parse(
            full, namespace: configuration.workload.namespace),
            isKnownWorkload(PeerName(workload))
        {
            return full
        }
        return searchDomains.lazy.map { "\(name).\($0)" }.first(where: egress.isHostListedInEgress) ?? name
    }

    /// Looks up a name in `names`. Rotates among multiple targets, preferring workloads with open ports.
    private func aliasTarget(of name: String, _ query: DNSQueryID) -> NameAlias.Target? {
        let known = authorizer.resolvedConfiguration.names.filter { $0.name == name }.map(\.target)
        guard known.count > 1 else { return known.first }
        let open = known.filter { target in
            guard case .workload(let workload) = target else { return true }
            return callees[workload]?.listeners.isEmpty == false
        }
        let choice = open.isEmpty ? known : open
        return choice[roundRobinIndex(for: query, count: choice.count)]
    }

    /// Returns an index below `count` for round-robin answers. The query number is hashed, because alternating A and AAAA queries
    /// would otherwise skip every other index.
    func roundRobinIndex(for query: DNSQueryID, count: Int) -> Int {
        Int((query.number &* 0x9E37_79B9_7F4A_7C15) >> 33) % count
    }

    /// Resolves the name of a group of workloads, such as `db` for the members `db-0.db` and `db-1.db`. The answer has the
    /// addresses of the members with open ports, and of this workload if it is a member. Returns nil for other names, for query
    /// types that get no address, or if no member is known yet.
    private func resolveWorkloadGroupName(_ question: NameServiceQuery, queryID query: DNSQueryID)
        -> NameServiceAnswer?
    {
        let wantsV6 = question.kind == .aaaa && hasIPv6 && !question.isPaired
        let names: [NameAlias] = authorizer.resolvedConfiguration.names
        let targets = names.filter { $0.name == question.name }.map(\.target)
        guard question.kind == .a || wantsV6, targets.count > 1, let addresses else { return nil }
        let below = names.filter { $0.name.drop { $0 != "." }.dropFirst() == question.name }
        guard Set(below.map(\.target)).isSuperset(of: targets) else { return nil }
        var found: [IPAddress] = []
        for case .workload(let name) in targets
        where name == configuration.workload || callees[name]?.listeners.isEmpty == false {
            let isOwn: Bool = name == configuration.workload
            guard let address = isOwn ? ownAddress?.v4 : addresses.address(of: name) else { continue }
            found.append(
                wantsV6
                    ? VirtualAddressTable.ipv6Address(for: address, domain: addresses.domain)
                    : IPAddress(v4: address))
        }
        guard !found.isEmpty else { return nil }
        let first = roundRobinIndex(for: query, count: found.count)
        return .addresses(Array(found[first...] + found[..<first]))
    }

    private func srvTargets(named name: String) -> [SRVTarget] {
        configuration.names.compactMap { known in
            guard known.name == name, case .service(let host, let port) = known.target else { return nil }
            return SRVTarget(host: host, port: port)
        }
    }

    func isKnownWorkload(_ name: PeerName) -> Bool {
        name == configuration.workload || callees[name] != nil || callers[name] != nil
    }

    private mutating func handleNameQuery(
        _ query: DNSQueryID, _ question: NameServiceQuery, about name: PeerName,
        _ subject: PendingNameQuery.QueriedName
    ) {
        guard isKnownWorkload(name) else {
            recordRefusedWorkloadDNSQuery(for: name, query: question)
            return effects.append(.answer(query, .nameError))
        }
        guard question.kind == .a || (question.kind == .aaaa && hasIPv6 && !question.isPaired) else {
            return effects.append(.answer(query, .noData))
        }
        let held = PendingNameQuery(name: name, subject: subject, wantsV6: question.kind == .aaaa)
        guard let callee = callees[name], !callee.isSettled || isCalleeStarting(name),
            !isOwnWorkloadWithInstanceAddresses(name) || !callee.providers.isEmpty
        else {
            return answerNameQuery(query, held)
        }
        guard callee.queries.count < Limits.heldQueriesMaximum else {
            return effects.append(.answer(query, .serverFailure))
        }
        // Measure the answer's maximum delay from the first query for this callee, because a resolver with a short timeout
        // repeats its query.
        let isFresh = callee.askedAt.map { now.monotonic - $0 >= Limits.queryPause } ?? true
        let since = isFresh ? now.monotonic : callee.askedAt ?? now.monotonic
        callees[name]?.askedAt = since
        callees[name]?.queries.append(query)
        queries[query] = held
        timers.set(.query(query), at: max(now.monotonic, since + Limits.queryHold))
        subscribeAndConnectToCallee(name)
    }

    private mutating func answerNameQuery(_ query: DNSQueryID, _ held: PendingNameQuery) {
        let name: PeerName = held.name
        var found: [UInt32] = []
        switch held.subject {
        case .workload(let spoken):
            if resolvesToAllInstances(spoken, of: name) { found = instanceAddresses(of: name, query) }
        case .list: found = instanceAddresses(of: name, query)
        case .version(let version):
            guard hasInstance(in: .version(version), of: name) else {
                return effects.append(.answer(query, .nameError))
            }
            guard let address = getOrAssignAddress(forVersion: version, of: name) else {
                return effects.append(.answer(query, .serverFailure))
            }
            found = [address]
        case .instance(let label, let otherwise):
            guard let address = address(ofInstance: label, of: name) else {
                guard let otherwise else { return effects.append(.answer(query, .nameError)) }
                return handleExternalQuery(
                    query, NameServiceQuery(kind: held.wantsV6 ? .aaaa : .a, name: otherwise))
            }
            found = [address]
        }
        if found.isEmpty, let address = primaryAddress(of: name) { found = [address] }
        guard let domain = addresses?.domain, !found.isEmpty else {
            return effects.append(.answer(query, .serverFailure))
        }
        let all: [IPAddress] = found.map {
            held.wantsV6 ? VirtualAddressTable.ipv6Address(for: $0, domain: domain) : IPAddress(v4: $0)
        }
        effects.append(.answer(query, all.count == 1 ? .address(all[0]) : .addresses(all)))
    }

    /// Returns the virtual address that stands for a workload as a whole, or nil if the workload has none.
    private func primaryAddress(of name: PeerName) -> UInt32? {
        guard name == configuration.workload else {
            return callees[name]?.address ?? callers[name] ?? addresses?.address(of: name)
        }
        return (isOwnWorkloadWithInstanceAddresses(name) ? nil : callees[name]?.address) ?? ownAddress?.v4
    }

    mutating func answerPendingNameQueries(about name: PeerName) {
        let held = callees[name]?.queries ?? []
        callees[name]?.queries = []
        callees[name]?.askedAt = nil
        for query in held {
            guard let question = queries.removeValue(forKey: query) else { continue }
            timers.remove(.query(query))
            answerNameQuery(query, question)
        }
    }

    /// Answers a delayed DNS query when its timeout expires, even if the address has no listener yet.
    mutating func handleNameQueryTimeout(_ query: DNSQueryID) {
        guard let held = queries.removeValue(forKey: query) else { return }
        callees[held.name]?.queries.removeAll { $0 == query }
        answerNameQuery(query, held)
    }

    // MARK: Listeners on the callees' addresses

    /// Opens and closes the listeners on the virtual address of a called workload, to match the ports that this callee allows.
    mutating func refreshListeners(of name: PeerName) {
        guard let callee = callees[name] else { return }
        let wanted = isStopping ? [] : portsThatNeedListeners(for: callee, named: name).union(callee.awaited)
        openAndCloseListeners(at: callee.address, from: callee.listeners, to: wanted)
        callees[name]?.listeners = wanted
        syncSubsetListenersWithVerdicts(of: name)
    }

    /// Changes the listening ports of a virtual address from `open` to `wanted`. Does the same for the matching address in the
    /// second virtual range and for the matching IPv6 address, if they exist.
    mutating func openAndCloseListeners(
        at address: UInt32, from open: Set<ServicePort>, to wanted: Set<ServicePort>
    ) {
        guard open != wanted else { return }
        var all: [IPAddress] = [IPAddress(v4: address)]
        if let alias = ranges.alias { all.append(IPAddress(v4: alias.translateIntoThisRange(address))) }
        if let twin = ipv6Equivalent(of: all[0]) { all.append(twin) }
        for address in all {
            for port in open.subtracting(wanted).sorted() { effects.append(.unlisten(address, port)) }
            for port in wanted.subtracting(open).sorted() { effects.append(.listen(address, port)) }
        }
    }

    /// Returns whether `address` belongs to a workload listed in `calls`.
    package func isCalleeAddress(_ address: IPAddress) -> Bool {
        addresses?.ipv4Address(for: address).flatMap { addresses?.peer(at: $0) }.flatMap { callees[$0] }
            != nil
    }

    /// Returns the IPv6 equivalent of a virtual address, or nil if the datapath has no IPv6.
    package func ipv6Equivalent(of address: IPAddress) -> IPAddress? {
        guard hasIPv6, let domain = addresses?.domain, let number = address.v4 else { return nil }
        return VirtualAddressTable.ipv6Address(for: number, domain: domain)
    }

    /// Enables IPv6, and opens an IPv6 listener for each existing listener.
    mutating func enableIPv6() {
        guard !hasIPv6, let addresses else { return }
        hasIPv6 = true
        for name in callees.keys.sorted() {
            guard let callee = callees[name] else { continue }
            for (address, ports) in listeners(of: callee) {
                let twin: IPAddress = VirtualAddressTable.ipv6Address(for: address, domain: addresses.domain)
                for port in ports.sorted() { effects.append(.listen(twin, port)) }
            }
        }
    }

    private func portsThatNeedListeners(for callee: CalleeState, named name: PeerName) -> Set<ServicePort> {
        if hasPortVerdictsFromAnyInstance(of: name) {
            // If `calls` names the callee without ports, listen only on ports that the callee's program has already opened, so
            // that connections to other ports are refused. But keep an existing listener while another callee instance starts.
            let reported = mostPermissivePortVerdicts(of: name).filter { stated in
                let isKnown = !stated.isStarting || callee.interest != .anyPort
                return stated.verdict == .allow && (isKnown || callee.listeners.contains(stated.port))
            }
            return Set(reported.map(\.port).filter(callee.interest.includesPort))
        }
        // The callee hasn't reported yet which ports it allows. Listen only on the ports in `calls`, where connections wait.
        guard case .ports(let ports) = callee.interest else { return [] }
        return Set(ports.map { ServicePort($0, .tcp) })
    }

    /// Assigns each configured callee an address, and opens listeners for its configured ports.
    mutating func setUpCalleeAddressesAndListeners() {
        guard addresses != nil else { return }
        var hasNew = false
        // The foreign names that the config spells out come first, so that callers under a wildcard can't use up the addresses.
        for name in authorizer.resolvedConfiguration.spelledOutPeers where name.isForeign {
            if assignAndPersistAddress(toPeer: name) == nil {
                log(
                    .error,
                    "\(name) has no address, because \(Limits.foreignNamesMaximum) are in use: restart this workload"
                )
            }
        }
        for (name, interest) in calledPorts where callees[name] == nil {
            guard let (address, isNew) = addresses?.assignAddress(toPeer: name) else { continue }
            hasNew = hasNew || isNew
            callees[name] = CalleeState(interest: interest, address: address)
        }
        if hasNew { persistVirtualAddressTable() }
        for name in callees.keys.sorted() {
            refreshListeners(of: name)
            // Connect to some callees now instead of on the first DNS query, because a program may use a cached address. For
            // example, if `calls` names a callee without ports, the sidecar must connect to learn that callee's ports.
            let isPublished = configuration.publish.contains { $0.callee.map(resolved) == name }
            if configuration.publish.contains(where: { $0.callee == name && $0.isOnOwnHost }),
                callees[name]?.routes.subsets[.ownHost] == nil
            {
                callees[name]?.routes.subsets[.ownHost] = SubsetRoutingState(isWanted: true)
            }
            if callees[name]?.interest == .anyPort || isPublished || isOwnWorkloadWithInstanceAddresses(name)
            {
                subscribeAndConnectToCallee(name)
            }
        }
    }

    /// Returns a peer's address, and saves the table if the address is new. Returns nil if every address is taken.
    mutating func assignAndPersistAddress(toPeer name: PeerName) -> UInt32? {
        guard let (address, isNew) = addresses?.assignAddress(toPeer: name) else { return nil }
        if isNew, name.isForeign, let bytes = savedForeignAddresses {
            effects.append(.persistForeignAddresses(bytes))
        } else if isNew {
            persistVirtualAddressTable()
        }
        return address
    }

    mutating func persistVirtualAddressTable() {
        if let addresses { effects.append(.persistAddresses(addresses.encoded())) }
    }

    /// The ports that this workload may call on each callee, derived from `calls`. An entry without a port means all ports.
    var calledPorts: [PeerName: CallerDeclaredPorts] {
        var interests: [PeerName: CallerDeclaredPorts] = [:]
        let configuration: WorkloadConfiguration = authorizer.resolvedConfiguration
        let callsOwn: Bool = configuration.callsOwnInstances || statement != nil
        for call in configuration.calls where call.target != configuration.workload || callsOwn {
            switch (interests[call.target], call.port) {
            case (.anyPort?, _): break
            case (_, nil): interests[call.target] = .anyPort
            case (.ports(let ports)?, let port?):
                interests[call.target] = .ports(ports.contains(port) ? ports : ports + [port])
            case (nil, let port?): interests[call.target] = .ports([port])
            }
        }
        return interests
    }
}

extension SidecarCore {
    /// The bytes that the effect `persistAddresses` would write now.
    package var savedAddresses: [UInt8]? { addresses?.encoded() }
}
