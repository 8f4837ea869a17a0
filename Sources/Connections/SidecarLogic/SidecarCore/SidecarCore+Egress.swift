// Traffic that leaves the mesh, through the user-space stack.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    // MARK: Names

    /// Handles a DNS query for a name outside the mesh. The user-space stack supports only IPv4, so an AAAA
    /// query gets no addresses, but still learns whether the name exists.
    mutating func handleExternalQuery(_ query: DNSQueryID, _ question: NameServiceQuery) {
        let host = question.name
        if !egress.mayQueryNonAddressRecords(host) { recordRefusedExternalDNSQuery(question) }
        switch question.kind {
        case .a, .aaaa:
            guard egress.mayResolve(host) else {
                return effects.append(
                    .answer(query, egress.mayQueryNonAddressRecords(host) ? .noData : .nameError))
            }
            let isFirst = egressNames.enqueueQuery(
                host, EgressLookupTable.WaitingDNSQuery(query: query, wantsV6: question.kind == .aaaa))
            if isFirst { effects.append(.lookUp(host)) }
        case .ptr, .other:
            guard egress.mayQueryNonAddressRecords(host) else {
                return effects.append(.answer(query, .nameError))
            }
            effects.append(
                .answer(query, question.isOrdinaryRecordType ? .relay(host, type: question.type) : .noData))
        }
    }

    /// Whether an address is in one of the mesh's ranges, as this workload sees them.
    func isInMesh(_ address: IPAddress) -> Bool {
        address.isIPv4 ? ranges.contains(address) : addresses?.ipv4Address(for: address) != nil
    }

    /// Returns the answer to a reverse DNS query for an address outside the mesh.
    func answerToExternalReverseQuery(_ question: NameServiceQuery, about address: IPAddress)
        -> NameServiceAnswer
    {
        let scopes: Set<AddressScope> = egress.scopesAllowingReverseDNS(of: address, at: now.monotonic)
        guard !scopes.isEmpty else { return .nameError }
        // Don't forward A or AAAA queries to the host's name servers. Forwarded answers aren't filtered, so they could contain
        // addresses inside the mesh.
        guard question.kind != .a, question.kind != .aaaa, question.isOrdinaryRecordType else {
            return .noData
        }
        return .reverse(address, name: question.name, type: question.type, scopes: scopes)
    }

    /// Whether this machine's DNS search list applies when the sidecar resolves the name `host`.
    package func usesSearchList(for host: String) -> Bool {
        // Also apply the search list to a host name that an entry of the config's `names` points to. The workload's own resolver
        // never sees such a name.
        egress.appliesDNSSearchList(to: host) || configuration.names.contains { $0.target == .host(host) }
    }

    /// Handles the result of resolving the name `host` with this machine's resolver. Allows outgoing connections to the usable
    /// addresses before the workload receives them.
    mutating func handleLookupResult(_ host: String, _ result: DNSLookupResult) {
        let (waiting, addresses) = egressNames.finishLookup(host, result)
        egress.removeExpiredEgressGrants(at: now.monotonic)
        // Drop mesh addresses, so that the owner of an external name can't direct the program to a callee or to its state store.
        let outside: [IPAddress] = addresses.filter { !isInMesh($0) }
        let (usable, grants) = egress.grantResolvedAddresses(
            of: host, addresses: outside, until: now.monotonic + Limits.egressAddressKept)
        if isEgressAllowed {
            for range in grants { allowEgress(range, until: egress.grants[range]?.until) }
        }
        // If a name without dots doesn't exist and isn't listed in `egress`, record a refusal. The program may have meant the
        // name of a workload.
        if result == .noSuchName, !host.contains("."), !egress.isHostListedInEgress(host) {
            recordRefusedExternalDNSQuery(NameServiceQuery(kind: .a, name: host))
        }
        let inward = addresses.filter { !egress.allowsResolving(host, to: $0) }
        if egress.isHostListedInEgress(host) {
            warnAboutInternalAddresses(host, inward)
        } else if egress.isPublic, usable.isEmpty {
            // Ignore loopback addresses and 0.0.0.0: DNS blocklists return them, and no `egress` entry could allow them.
            recordRefusedPrivateAddress(host, resolvedTo: inward.first { !$0.isLoopback && $0.v4 != 0 })
        }
        for question in waiting {
            let answer: NameServiceAnswer =
                switch result {
                case .failure: .serverFailure
                case .noSuchName: .nameError
                case .addresses where question.wantsV6: .noData
                case .addresses(_, let aliases):
                    egress.dnsAnswer(for: host, addresses: outside, reachable: usable, aliases: aliases)
                }
            effects.append(.answer(question.query, answer))
        }
        guard egress.isHostListedInEgress(host) else { return egressNames.forget(host) }
        let pause = result == .failure ? Limits.egressLookupRetry : Limits.egressLookupInterval
        timers.set(.egressName(host), at: now.monotonic + pause)
    }

    /// Repeats the DNS lookup of a name that the config's `egress` lists, because the program may cache the name's address
    /// indefinitely.
    mutating func refreshEgressName(_ host: String) {
        guard !isStopping else { return }
        guard egress.isHostListedInEgress(host) else { return egressNames.forget(host) }
        if egressNames.beginLookup(host) { effects.append(.lookUp(host)) }
    }

    /// Warns that a name resolves to an internal address, and says which `egress` entry would allow that address. The warning
    /// goes to the log and to a flow record. Addresses that were already reported are skipped.
    private mutating func warnAboutInternalAddresses(_ host: String, _ addresses: [IPAddress]) {
        for address in egressNames.storeRefusedAddressesReturningNew(for: host, addresses) {
            for ports in egress.allowedPorts(of: host) {
                let advice = EgressPolicy.internalAddressAdvice(host: host, resolvedTo: address, ports: ports)
                log(.warning, "\(advice)")
                emitEgressFlowRecord(
                    event: .denied, from: Endpoint(ownAddress ?? IPAddress(v4: 0), 0),
                    to: Endpoint(address, ports.count == 1 ? ports.lowerBound : 0), flowProtocol: .tcp,
                    isAllowed: false, sent: 0, received: 0, reason: .policy, rule: "\(advice)")
            }
        }
    }

    // MARK: Permissions

    /// Blocks new egress flows while flow records can't be written for them, and allows new flows again afterwards. Flows that
    /// are already open continue.
    mutating func updateWhetherNewEgressIsAllowed() {
        for range in egress.grants.keys.sorted() {
            allowEgress(range, until: isEgressAllowed ? egress.grants[range]?.until : now.monotonic)
        }
    }

    private mutating func allowEgress(_ range: EgressRange, until: MonotonicTime?) {
        effects.append(
            range.endpoint.map { .allowEgress($0, until: until) } ?? .allowEgressRange(range, until: until))
    }

    private mutating func revokeEgress(_ range: EgressRange) {
        effects.append(range.endpoint.map { .revokeEgress($0) } ?? .revokeEgressRange(range))
    }

    /// Whether new flows may leave the mesh. They may not while they can't be recorded, or while this sidecar's certificate is revoked.
    package var isEgressAllowed: Bool { !isBlockedByRecordQueue && !isEgressRevoked }

    /// Closes egress flows if this sidecar's certificate is revoked. New flows are allowed again once a policy lifts the
    /// revocation or an unrevoked certificate arrives.
    mutating func closeOrReopenEgressOnRevocation() {
        let wasRevoked = isEgressRevoked
        isEgressRevoked = authorizer.isOwnCertificateRevoked
        guard isEgressRevoked != wasRevoked else { return }
        if isEgressRevoked {
            for range in egress.ranges { revokeEgress(range) }
        } else {
            updateWhetherNewEgressIsAllowed()
        }
    }

    /// Allows the addresses and networks that the configuration lists literally.
    mutating func allowLiteralEgressAddresses() {
        guard isEgressAllowed else { return }
        for (range, grant) in egress.grants where grant.until == nil { allowEgress(range, until: nil) }
        // After a sidecar restart, resolve all names that `egress` lists. The new sidecar doesn't know which names the workload
        // has already looked up.
        guard incarnation > 1 else { return }
        for host in egress.names { refreshEgressName(host) }
    }

    mutating func applyEgressRules(of configuration: WorkloadConfiguration) {
        let old = egress
        egress = EgressPolicy(configuration)
        egress.inheritFlowsAndGrants(from: old)
        // Allow the new address ranges before revoking the old ranges. An open connection then survives if a different `egress`
        // entry now allows it.
        allowLiteralEgressAddresses()
        for range in old.grants.keys.sorted() where egress.grants[range] == nil { revokeEgress(range) }
        // Resolve the names that the workload has looked up again, because the new rules may allow other ports or addresses for
        // them. With an old `egress` setting of `public`, not all lookups were tracked, so resolve every name that `egress` now
        // lists.
        for host in old.isPublic ? egress.names : egressNames.hosts { refreshEgressName(host) }
    }

    /// Records a flow that the user-space stack has allowed or refused.
    mutating func recordEgressAttempt(
        from source: Endpoint, to destination: Endpoint, flowProtocol: FlowProtocol, isAllowed: Bool
    ) {
        if isAllowed { egress.recordFlowOpened(to: destination) }
        emitEgressFlowRecord(
            event: isAllowed ? .open : .denied, from: source, to: destination, flowProtocol: flowProtocol,
            isAllowed: isAllowed,
            sent: 0, received: 0, reason: isAllowed ? nil : .policy)
    }

    mutating func recordEgressLimitReached(
        _ source: Endpoint, _ destination: Endpoint, _ flowProtocol: FlowProtocol
    ) {
        emitEgressFlowRecord(
            event: .denied, from: source, to: destination, flowProtocol: flowProtocol, isAllowed: false,
            sent: 0, received: 0,
            reason: .limit,
            rule: "too many outbound flows at once")
    }

    mutating func recordEgressClose(
        _ source: Endpoint, _ destination: Endpoint, _ flowProtocol: FlowProtocol, sent: UInt64,
        received: UInt64, _ reason: CloseReason
    ) {
        egress.recordFlowClosed(to: destination)
        emitEgressFlowRecord(
            event: .close, from: source, to: destination, flowProtocol: flowProtocol, isAllowed: true,
            sent: sent, received: received,
            reason: reason)
    }

    private mutating func emitEgressFlowRecord(
        event: FlowRecord.Event, from source: Endpoint, to destination: Endpoint,
        flowProtocol: FlowProtocol, isAllowed: Bool, sent: UInt64, received: UInt64,
        reason: CloseReason?, rule: String? = nil
    ) {
        guard let credential else { return }
        let own = credential.certificate
        effects.append(
            .record(
                FlowRecord(
                    time: now.wall, event: event, flow: nil, direction: .outbound,
                    port: ServicePort(destination.port, flowProtocol),
                    source: FlowRecord.CallerOrCallee(
                        identity: own.subjectText, version: own.workloadVersion, endpoint: source),
                    destination: FlowRecord.CallerOrCallee(identity: "", version: "", endpoint: destination),
                    isAllowed: isAllowed,
                    rule: rule
                        ?? (isAllowed
                            ? egress.ruleDescription(for: destination) ?? "egress"
                            : egress.denialReason(for: destination)),
                    head: policyHead ?? credential.policyHead, decisionEpoch: decisionEpoch.number,
                    bytesSent: sent,
                    bytesReceived: received, durationMilliseconds: 0, reason: reason)))
    }
}
