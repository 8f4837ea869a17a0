// Queries the domain's hosts as this host's runner knows them, and submits deployment orders. A standalone host is treated as a
// domain of one.

import AgentLogic
import Glibc
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

package struct DomainHosts {
    package typealias Host = HostStatusAndLiveness

    package let runner: RunnerClient
    package let scope: DeploymentOrderScope
    /// The key with which this host signs deployment orders for the domain; nil if it has none. Deployments on this host alone
    /// need no key.
    package let key: OperatorKey?
    /// Whether this host began to take part in scheduling the domain's workloads during the current command.
    private var hasJustBegun = false

    /// Creates a view of only this host and the workloads that are deployed on it locally.
    package init(own runner: RunnerClient) {
        self.runner = runner
        scope = .host
        key = nil
    }

    /// Creates a view of the domain's hosts. Returns nil if this host doesn't take part in scheduling workloads across a domain.
    ///
    /// - Parameters:
    ///   - begins: whether this host should start taking part now, if it is eligible or `hasPendingInvites` is true.
    ///   - hasPendingInvites: whether other hosts were just invited.
    package init?(_ runner: RunnerClient, begins: Bool = false, hasPendingInvites: Bool = false) throws {
        let paths = runner.paths
        let isPart = try runner.isInDomain()
        guard isPart || begins && (hasPendingInvites || DomainHosts.isEligibleForDomainScheduling(paths))
        else {
            return nil
        }
        if !isPart { _ = try runner.sendRequest(.takePart) }
        if begins { ImageServerWorkload.startServer(runner) }
        self.runner = runner
        scope = .domain
        hasJustBegun = !isPart
        key = try OperatorKey.loadOrCreate(paths)
    }

    /// Returns whether this host has admitted other hosts, or was admitted by another and may run workloads.
    package static func isEligibleForDomainScheduling(_ paths: MeshPaths) -> Bool {
        if let register = FileStatus(paths.hostsFile), register.size > 3 { return true }
        guard let files = try? StoredTrustState(paths), !files.hasRootKey else { return false }
        return isEligibleForDomainScheduling(permittedNames: files.issuer?.contents.names ?? [])
    }

    /// Returns whether a host can take part in the domain's deployments, given the patterns `names` of the workloads that it may
    /// run. The patterns must include mesh's built-in workloads and at least one other entry.
    static func isEligibleForDomainScheduling(permittedNames names: [IdentityPattern]) -> Bool {
        names.contains(.meshOwn) && names.count > 1
    }

    package func sendToRunner(_ request: RunnerRequest) throws(CommandError) -> RunnerResponse {
        try runner.sendRequest(scope == .host ? .own(request) : request)
    }

    package func allHosts() throws(CommandError) -> [Host] {
        guard case .hosts(let hosts) = try sendToRunner(.hosts) else { return [] }
        return hosts.compactMap { host in
            (try? HostStatus(canonical: host.hostStatus)).map {
                Host(hostStatus: $0, isAlive: host.isAlive, silence: host.silence)
            }
        }
    }

    /// Returns a placer (scheduler) with the same knowledge as the runner's, for queries.
    package func schedulerSnapshot() throws(CommandError) -> HostPlacer {
        HostPlacer(viewing: try placedWorkloads(), try allHosts().map { ($0.hostStatus, $0.isAlive) })
    }

    // MARK: Deployment orders

    /// Returns a workload's current order, or its previous order if `former` is set. Returns nil if there is none, or if the
    /// order fails verification.
    package func deploymentOrder(of name: WorkloadName, previous former: Bool = false) throws(CommandError)
        -> PlacementOrder?
    {
        guard case .order(let bytes?) = try sendToRunner(former ? .formerOrder(name) : .order(name)) else {
            return nil
        }
        guard scope == .domain else { return try? PlacementOrder(unsigned: bytes) }
        guard let bundle = try StoredTrustState(runner.paths)?.bundle else { return nil }
        return try? PlacementOrder(canonical: bytes, verifiedBy: bundle)
    }

    /// Returns the workloads that are still deployed, but were deployed from a host that has since been removed from the domain.
    package func workloadsDeployedByRemovedHosts() throws(CommandError) -> Set<WorkloadName> {
        Set(
            try allHosts().filter(\.isAlive).flatMap(\.hostStatus.setbacks).filter { $0.cause == .orphaned }
                .map(
                    \.workload))
    }

    /// Creates a deployment order for `subject`, and fills in when and on which host it was issued.
    func makeDeploymentOrder(for subject: PlacementOrder.DeploymentAction) -> PlacementOrder {
        var order = PlacementOrder(domain: key?.bundle.id, issuedAt: WallTime.current(), subject: subject)
        let last: PlacementOrder? = DeploymentOrderDiskReader.readDeploymentOrder(
            forKey: order.key, scope: scope, in: runner.paths)
        // The new order must be dated later than the previous order, and later than the previous order's automatic rollback
        // (`fallbackTime`), even if the hosts' clocks disagree.
        if let last { order.issuedAt = max(order.issuedAt, last.fallbackTime + .milliseconds(1)) }
        if scope == .domain {
            order.origin = ImageServerWorkload.localHostName(runner.paths).map {
                PlacementOrder.IssueHistory(host: $0, after: last)
            }
        }
        return order
    }

    func encodeOrderSigningIfInDomain(_ order: PlacementOrder) throws(CommandError) -> [UInt8] {
        guard scope == .domain else { return order.encodedUnsigned() }
        guard let key else {
            throw CommandError(
                "this host has no operator key, so other hosts would reject its deployments",
                fix: OperatorRoleDiagnostics.adviceForMissingSigningKey(
                    runner.paths, keyCommand: "mesh trust operator-key"))
        }
        return order.signed(by: key.key, certificate: key.certificate)
    }

    /// Resolves a workload name as a user typed it. A full name, or a name in the `default` namespace, takes precedence.
    /// Otherwise returns nil unless exactly one workload matches.
    package func resolveWorkloadName(_ text: String) throws(CommandError) -> WorkloadName? {
        let names = try placedWorkloads().works.map(\.workload)
        let text = InstanceName(text).workload
        if let exact = names.first(where: { [text, "default/\(text)"].contains($0.description) }) {
            return exact
        }
        let found = names.filter { $0.name == text }
        return found.count == 1 ? found.first : nil
    }

    /// Waits until the runner knows at least one host's status, and throws after 30 s. If this host has just joined the domain's
    /// scheduling, also waits briefly for the other hosts' statuses.
    package func waitForFirstHostStatuses() throws(CommandError) {
        let deadline = MonotonicTime.millisecondsExcludingSuspend() + DomainHosts.beginningMilliseconds
        let isHeard = try runner.wait(deadline: deadline) { () throws(CommandError) in try !allHosts().isEmpty
        }
        if isHeard { return try waitForOtherHostStatuses() }
        throw CommandError(
            "timed out waiting for mesh/hosts to start on this host",
            fix: "see mesh logs hosts, and mesh ps --wide")
    }

    /// Returns the domain's other hosts that are missing from `answers`, because they have sent no status.
    func hostsWithoutStatus(_ answers: [HostPlacementDiagnosis]) -> [String] {
        Set(otherHosts().map(\.name)).subtracting(answers.map(\.host)).sorted()
    }

    /// Returns the other hosts that the node knows, or none if the node doesn't respond.
    func otherHosts() -> [KnownHost] {
        ((try? NodeQueryConnection.hosts(runner.paths)) ?? []).filter { !$0.isOwn }
    }

    /// How long to wait for a busy host to start its replica of the state store that all hosts share.
    static let beginningMilliseconds = 30_000

    /// Waits up to 3 s for the other hosts' statuses, so that the first workloads don't all go to the hosts that report first.
    /// The wait is limited because a host that doesn't take part in scheduling never reports a status.
    private func waitForOtherHostStatuses() throws(CommandError) {
        guard hasJustBegun else { return }
        let expected = otherHosts().count(where: \.isHere)
        let deadline = MonotonicTime.millisecondsExcludingSuspend() + 3_000
        try runner.wait(deadline: deadline) { () throws(CommandError) in try allHosts().count > expected }
    }

    /// Returns the domain's hosts if this host's runner is running and takes part in a domain. Doesn't start a runner.
    package static func connectIfRunning(_ paths: MeshPaths) -> DomainHosts? {
        guard let runner = try? RunnerClient(paths) else { return nil }
        return try? DomainHosts(runner)
    }

    /// Starts the runner if needed, and returns the domain's hosts, or only this host if it can't take part in a domain's scheduling.
    package static func connectOrStart(_ directories: MeshDirectories) throws -> DomainHosts {
        let runner = try RunnerClient.connectOrStart(directories)
        let hosts = try DomainHosts(runner, begins: true) ?? DomainHosts(own: runner)
        try hosts.waitForFirstHostStatuses()
        try hosts.waitForNewHosts()
        return hosts
    }
}
