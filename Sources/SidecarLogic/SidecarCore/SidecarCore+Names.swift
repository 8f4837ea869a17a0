// Questions of the workload's resolver, and the listeners behind their answers.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    mutating func asked(_ query: QueryID, _ question: NameQuestion) {
        let namespace = configuration.workload.namespace
        if question.type == DNSQuestion.services {
            let places = services(called: question.name)
            if !places.isEmpty { return effects.append(.answer(query, .services(places))) }
        }
        if let answer = addresses(ofGroup: question, query) { return effects.append(.answer(query, answer)) }
        var question = question
        question.name = fullName(question.name, query)
        if configuration.hasState, question.name == MeshNames.state {
            let address = NameAnswer.address(ranges.own.state.address)
            return effects.append(.answer(query, question.kind == .a ? address : .noData))
        }
        switch MeshNames.read(question.name, namespace: namespace) {
        case .workload(let name): asked(query, question, about: name)
        case .version(let name, let version): asked(query, question, about: name, version)
        case .meshOther:
            effects.append(.answer(query, question.name == "mesh" ? .noData : .nameError))
        case .reverse(let address):
            guard question.kind == .ptr else { return effects.append(.answer(query, .noData)) }
            if configuration.hasState, address == ranges.own.state.address {
                return effects.append(.answer(query, .pointer(MeshNames.state)))
            }
            let asked = addresses?.v4(of: address)
            let workload = asked.flatMap { addresses?.workload(at: $0) }
            // A reverse lookup is usually followed by a check that the name has that same address.
            if let workload, let asked, callers[workload] != nil { callers[workload] = asked }
            let version = asked.flatMap { addresses?.version(at: $0) }
            let answer = workload.map {
                NameAnswer.pointer(MeshNames.spell($0, version: version, namespace: namespace))
            }
            effects.append(.answer(query, answer ?? .nameError))
        case .outside: askedOutside(query, question)
        }
    }

    /// `db.mesh` for `db`, where that is a workload which this one may know; else, by the host's own search list, a
    /// name that `egress` lists.
    private func fullName(_ name: String, _ query: QueryID) -> String {
        switch target(of: name, query) {
        case .workload(let workload):
            return MeshNames.spell(workload, namespace: configuration.workload.namespace)
        case .host(let host): return host
        case .address, .service, nil: break
        }
        guard !name.contains("."), !egress.isListed(name) else { return name }
        let full = name + ".mesh"
        if configuration.hasState, full == MeshNames.state { return full }
        if case .workload(let workload) = MeshNames.read(full, namespace: configuration.workload.namespace),
            isKnown(workload)
        {
            return full
        }
        return searchDomains.lazy.map { "\(name).\($0)" }.first(where: egress.isListed) ?? name
    }

    /// Where a name stands several times, its workloads take turns: those that answer, before others.
    private func target(of name: String, _ query: QueryID) -> KnownName.Target? {
        let known = configuration.names.filter { $0.name == name }.map(\.target)
        guard known.count > 1 else { return known.first }
        let open = known.filter { target in
            guard case .workload(let workload) = target else { return true }
            return callees[workload]?.listeners.isEmpty == false
        }
        let choice = open.isEmpty ? known : open
        return choice[turn(of: query, among: choice.count)]
    }

    /// IPv4 and IPv6 queries alternate, which mustn't bias the choice.
    private func turn(of query: QueryID, among count: Int) -> Int {
        Int((query.number &* 0x9E37_79B9_7F4A_7C15) >> 33) % count
    }

    /// A name of several workloads that each have a name below it, as `db-0.db` is below `db`, has the addresses of all
    /// that listen, and of this one. Nil for any other name, and for a client that knows none of them yet: its question is
    /// held as usual.
    private func addresses(ofGroup question: NameQuestion, _ query: QueryID) -> NameAnswer? {
        let wantsV6 = question.kind == .aaaa && hasIPv6 && !question.isPaired
        let targets = configuration.names.filter { $0.name == question.name }.map(\.target)
        guard question.kind == .a || wantsV6, targets.count > 1, let addresses else { return nil }
        let below = configuration.names.filter { $0.name.drop { $0 != "." }.dropFirst() == question.name }
        guard Set(below.map(\.target)).isSuperset(of: targets) else { return nil }
        var found: [IPAddress] = []
        for case .workload(let name) in targets
        where name == configuration.workload || callees[name]?.listeners.isEmpty == false {
            guard let address = addresses.address(of: name) else { continue }
            found.append(
                wantsV6 ? VirtualAddresses.v6(of: address, domain: addresses.domain) : IPAddress(v4: address))
        }
        guard !found.isEmpty else { return nil }
        let first = turn(of: query, among: found.count)
        return .addresses(Array(found[first...] + found[..<first]))
    }

    private func services(called name: String) -> [ServiceTarget] {
        configuration.names.compactMap { known in
            guard known.name == name, case .service(let host, let port) = known.target else { return nil }
            return ServiceTarget(host: host, port: port)
        }
    }

    private func isKnown(_ name: WorkloadName) -> Bool {
        name == configuration.workload || callees[name] != nil || callers[name] != nil
    }

    private mutating func asked(
        _ query: QueryID, _ question: NameQuestion, about name: WorkloadName, _ version: VersionPrefix? = nil
    ) {
        guard isKnown(name) else {
            refused(name, question)
            return effects.append(.answer(query, .nameError))
        }
        guard question.kind == .a || (question.kind == .aaaa && hasIPv6 && !question.isPaired) else {
            return effects.append(.answer(query, .noData))
        }
        let held = HeldQuery(name: name, version: version, wantsV6: question.kind == .aaaa)
        guard let callee = callees[name], !callee.isSettled || isStarting(name) else {
            return answer(query, held)
        }
        guard callee.queries.count < Limits.heldQueriesMaximum else {
            return effects.append(.answer(query, .serverFailure))
        }
        // A resolver that gives up sooner asks again: then the callee's time has run since the first question.
        let isFresh = callee.askedAt.map { now.monotonic - $0 >= Limits.queryPause } ?? true
        let since = isFresh ? now.monotonic : callee.askedAt ?? now.monotonic
        callees[name]?.askedAt = since
        callees[name]?.queries.append(query)
        queries[query] = held
        timers.set(.query(query), at: max(now.monotonic, since + Limits.queryHold))
        want(name)
    }

    private mutating func answer(_ query: QueryID, _ held: HeldQuery) {
        if let version = held.version { return answer(query, held, version) }
        let peer =
            callees[held.name]?.address ?? (held.name == configuration.workload ? nil : callers[held.name])
        guard let addresses, let address = peer ?? addresses.address(of: held.name) else {
            return effects.append(.answer(query, .serverFailure))
        }
        let answer =
            held.wantsV6
            ? VirtualAddresses.v6(of: address, domain: addresses.domain) : IPAddress(v4: address)
        effects.append(.answer(query, .address(answer)))
    }

    mutating func answerQueries(about name: WorkloadName) {
        let held = callees[name]?.queries ?? []
        callees[name]?.queries = []
        callees[name]?.askedAt = nil
        for query in held {
            guard let question = queries.removeValue(forKey: query) else { continue }
            timers.remove(.query(query))
            answer(query, question)
        }
    }

    private mutating func answer(_ query: QueryID, _ held: HeldQuery, _ version: VersionPrefix) {
        guard isRun(version, of: held.name) else { return effects.append(.answer(query, .nameError)) }
        guard let address = address(of: version, of: held.name), let domain = addresses?.domain else {
            return effects.append(.answer(query, .serverFailure))
        }
        let answer =
            held.wantsV6 ? VirtualAddresses.v6(of: address, domain: domain) : IPAddress(v4: address)
        effects.append(.answer(query, .address(answer)))
    }

    /// Held long enough: the address is answered without a listener behind it.
    mutating func queryTimedOut(_ query: QueryID) {
        guard let held = queries.removeValue(forKey: query) else { return }
        callees[held.name]?.queries.removeAll { $0 == query }
        answer(query, held)
    }

    // MARK: Listeners

    /// Opens and closes the listeners of a callee so that they say what its verdicts say.
    mutating func refreshListeners(of name: WorkloadName) {
        guard let callee = callees[name] else { return }
        let wanted = isStopping ? [] : wantedListeners(of: callee, name).union(callee.awaited)
        for address in listeningAddresses(of: callee) {
            for port in callee.listeners.subtracting(wanted).sorted() {
                effects.append(.unlisten(address, port))
            }
            for port in wanted.subtracting(callee.listeners).sorted() {
                effects.append(.listen(address, port))
            }
        }
        callees[name]?.listeners = wanted
        refreshVersionListeners(of: name)
    }

    func listeningAddresses(of callee: Callee) -> [IPAddress] {
        var v4 = [IPAddress(v4: callee.address)]
        if let alias = ranges.alias { v4.append(IPAddress(v4: alias.twin(of: callee.address))) }
        guard hasIPv6, let addresses else { return v4 }
        return v4 + [VirtualAddresses.v6(of: callee.address, domain: addresses.domain)]
    }

    /// Whether this is the address of a workload that `calls` names.
    package func isCallee(at address: IPAddress) -> Bool {
        addresses?.v4(of: address).flatMap { addresses?.workload(at: $0) }.flatMap { callees[$0] } != nil
    }

    /// The IPv6 twin of a virtual address; nil where the datapath has no IPv6.
    package func ipv6Twin(of address: IPAddress) -> IPAddress? {
        guard hasIPv6, let domain = addresses?.domain, let number = address.v4 else { return nil }
        return VirtualAddresses.v6(of: number, domain: domain)
    }

    /// The namespaces have IPv6 between them: listeners that are open get their twins.
    mutating func openIPv6() {
        guard !hasIPv6, let addresses else { return }
        hasIPv6 = true
        for name in callees.keys.sorted() {
            guard let callee = callees[name] else { continue }
            let address = VirtualAddresses.v6(of: callee.address, domain: addresses.domain)
            for port in callee.listeners.sorted() { effects.append(.listen(address, port)) }
            for (address, port) in versionListeners(of: callee) where address.isV6 {
                effects.append(.listen(address, port))
            }
        }
    }

    private func wantedListeners(of callee: Callee, _ name: WorkloadName) -> Set<ServicePort> {
        if hasSpoken(name) {
            // A caller that names no port is told by its first connection that nobody listens yet; else it would wait.
            // A port that was open stays so while another instance starts.
            let said = ports(of: name).filter { stated in
                let isKnown = !stated.isStarting || callee.interest != .anyPort
                return stated.verdict == .allow && (isKnown || callee.listeners.contains(stated.port))
            }
            return Set(said.map(\.port).filter(callee.interest.covers))
        }
        // Without the callee's verdicts, only ports that the config names have listeners: they wait for those.
        guard case .ports(let ports) = callee.interest else { return [] }
        return Set(ports.map { ServicePort($0, .tcp) })
    }

    /// Gives every callee of the configuration its address, and its listeners where it names ports.
    mutating func openCallees() {
        guard addresses != nil else { return }
        var hasNew = false
        for (name, interest) in configuration.interests where callees[name] == nil {
            guard let (address, isNew) = addresses?.assign(peer: name) else { continue }
            hasNew = hasNew || isNew
            callees[name] = Callee(interest: interest, address: address)
        }
        if hasNew { persistAddresses() }
        for name in callees.keys.sorted() {
            refreshListeners(of: name)
            // A program may know its address from an earlier run, or from somebody else, and never ask for the
            // name. Ports that `calls` names have listeners; others are known once the callee says them.
            let isPublished = configuration.publish.contains { $0.callee == name }
            if callees[name]?.interest == .anyPort || isPublished { want(name) }
        }
    }

    mutating func persistAddresses() {
        if let addresses { effects.append(.persistAddresses(addresses.encoded())) }
    }
}

extension WorkloadConfiguration {
    /// `calls`, gathered by callee; a call without a port covers those with one.
    var interests: [WorkloadName: CallInterest] {
        var interests: [WorkloadName: CallInterest] = [:]
        for call in calls where call.target != workload || callsOwnInstances {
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
