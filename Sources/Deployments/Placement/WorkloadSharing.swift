// A host's own workloads become the domain's, and go on running: people apply first, and invite later.
//
// Each order is signed as `mesh apply` would write it for the domain, with the launch version that it has. By that the runner
// knows its running instances for those of the new order. Workloads with volumes have their home here.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import Volumes
import Workloads

package struct WorkloadSharing {
    private let own: DomainHosts
    private let domain: DomainHosts
    private let host: String
    /// The domain's orders, each after those that it needs.
    private var orders: [(name: WorkloadName, subject: PlacementOrder.Subject)] = []
    /// Workloads that stay this host's, since the domain has others of their names.
    private(set) var doubles: [WorkloadName] = []

    var subjects: [WorkloadName: PlacementOrder.Subject] { Dictionary(orders.map { ($0, $1) }) { $1 } }

    /// - Parameter names: with all that these need; nil for all workloads.
    init(_ names: Set<WorkloadName>?, with domain: DomainHosts) throws {
        own = DomainHosts(own: domain.runner)
        self.domain = domain
        let list = try domain.placed()
        host = list.host
        let works = try own.placed().works.filter { !IdentityPattern.meshOwn.matches($0.workload) }
        var chosen = names ?? Set(works.map(\.workload))
        var rest = Array(chosen)
        while let name = rest.popLast() {
            let needs = works.first { $0.workload == name }?.needs ?? []
            rest += needs.map(\.workload).filter { chosen.insert($0).inserted }
        }
        var found: [PlacementOrder] = []
        for name in works.map(\.workload) where chosen.contains(name) && domain.mayOperate(name) {
            if list.works.contains(where: { $0.workload == name }) {
                doubles.append(name)
            } else {
                found += try [name, name.portRelay].compactMap { try own.order(of: $0) }
            }
        }
        let runs = found.compactMap { order in order.spec.map { (spec: $0, subject: order.subject) } }
        for run in Need.sorted(runs, by: \.spec) { orders += try shared(run.subject) }
    }

    /// After an invitation this host takes part in the domain, as its guests will.
    ///
    /// - Returns: lines for the person who invites.
    package static func afterInvitation(_ directories: MeshDirectories) -> [String] {
        do {
            guard
                let domain = try DomainHosts(
                    try RunnerClient.started(directories), begins: true, hasPendingInvites: true)
            else {
                return []
            }
            return (StartAtBoot().enable().map { ["note: \($0)"] } ?? []) + ofOwnWork(with: domain)
        } catch {
            return ["note: this host takes no part in its domain until the next mesh apply: \(error)"]
        }
    }

    /// Shares all that this host runs by its own orders, as far as its operator's key goes.
    ///
    /// - Returns: lines for the person who has invited or joined.
    package static func ofOwnWork(with domain: DomainHosts) -> [String] {
        do {
            let works = try DomainHosts(own: domain.runner).placed().works
            guard domain.key != nil, works.contains(where: { !IdentityPattern.meshOwn.matches($0.workload) })
            else {
                return []
            }
            try domain.waitUntilHeard()
            let sharing = try WorkloadSharing(nil, with: domain)
            try sharing.carryOut()
            let names = sharing.orders.map(\.name).filter { !IdentityPattern.meshOwn.matches($0) }
            guard !names.isEmpty else { return [] }
            return [
                "note: this host's work goes on, and is the domain's now: \(names.map(\.description).joined(separator: ", "))"
            ]
        } catch {
            return ["note: this host's work goes on here alone, until it is applied again: \(error)"]
        }
    }

    func carryOut() throws {
        guard !orders.isEmpty else { return }
        try shareDuty()
        for (name, subject) in orders {
            let former = try own.order(of: name, former: true)
            try domain.send(subject)
            // For `mesh rollback`.
            guard let former, let key = domain.key, let subject = try shared(former.subject).first?.subject
            else { continue }
            _ = try domain.ask(.placeFormer(key.order(subject, after: former.issuedAt)))
        }
    }

    /// The labels and the duty that this host was given while it was alone.
    private func shareDuty() throws {
        guard let status = try own.all().first?.hostStatus, status.duty != .open || !status.labels.isEmpty,
            domain.key?.mayPlace(.host(host, duty: "", labels: [:])) == true
        else { return }
        let labels = try domain.all().first { $0.hostStatus.host == host }?.hostStatus.labels ?? [:]
        try domain.send(
            .host(host, duty: status.duty.rawValue, labels: labels.merging(status.labels) { old, _ in old }))
        try own.send(.host(host, duty: HostStatus.Duty.open.rawValue, labels: [:]))
    }

    private func shared(
        _ subject: PlacementOrder.Subject
    ) throws -> [(name: WorkloadName, subject: PlacementOrder.Subject)] {
        let paths = domain.runner.paths
        guard case .run(let spec, let isStopped, let turn) = subject else { return [] }
        guard let configuration = spec.readConfiguration(trustDomain: TrustFiles.ownDomain(paths)) else {
            throw CommandError(
                "the config of \(spec.workload) can't be read", fix: "end it by mesh rm, and apply it again")
        }
        let workload = AppliedWorkload(spec: spec, configuration: configuration)
        // A port relay publishes its ports itself.
        let parts =
            IdentityPattern.meshOwn.matches(spec.workload)
            ? [workload] : AppliedPlacement.parts(of: workload, in: .domain, paths)
        return try parts.map { part in
            var adopted = try part.spec(continuing: part.spec.workload == spec.workload ? spec : nil).salted()
            if adopted.needsHome {
                adopted.placement.isExclusive = true
                adopted.setHome(to: host, among: try domain.all())
                BindOrigins.complete(&adopted)
            }
            return (adopted.workload, .run(adopted, isStopped: isStopped, turn: turn))
        }
    }
}
