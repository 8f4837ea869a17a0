// A change plan under construction. Holds the planned operations, the deployments that will result from them, and the planner's
// queries that have no answer yet.

import AgentLogic
import Identity
import Orders
import Placement
import Primitives
import SidecarProtocol
import Workloads

final class ChangePlanBuilder {
    /// The batch size for independent deployment orders. Batches are limited because the runner sends no heartbeats while it
    /// writes one to disk.
    private static let batchSize: Int = 32

    let facts: PlannerInputFacts
    let defect: InjectedPlannerBug
    var plan = ChangePlan()
    /// The volumes of bind mounts whose source directory on this host differs from the files that the service actually uses.
    var volumesWithOtherFiles: Set<String> = []
    private(set) var openQuestions: [PlannerQuery] = []
    private var asked: Set<PlannerQuery> = []
    private var planned: [DeploymentOrderScope: [WorkloadName: PlacementOrder.DeploymentAction]] = [:]
    private var newDirectories: Set<String> = []
    private var derivedCount: UInt64 = 0

    init(_ facts: PlannerInputFacts, defect: InjectedPlannerBug) {
        self.facts = facts
        self.defect = defect
    }

    func add(_ operation: PlannedOperation) { plan.operations.append(operation) }

    /// Returns the operations that `body` adds, and leaves them out of the plan.
    func extractOperationsAdded(by body: () throws(PlanRefusal) -> Void) throws(PlanRefusal)
        -> [PlannedOperation]
    {
        let count: Int = plan.operations.count
        try body()
        defer { plan.operations.removeSubrange(count...) }
        return Array(plan.operations[count...])
    }

    // MARK: Deployment orders

    /// Returns the deployment action that will apply to the workload after the planned operations. Returns nil if the workload
    /// will be removed or isn't deployed.
    func plannedOrderSubject(of name: WorkloadName, in scope: DeploymentOrderScope)
        -> PlacementOrder.DeploymentAction?
    {
        let subject: PlacementOrder.DeploymentAction? =
            planned[scope]?[name] ?? facts[scope]?.orders[name]?.subject
        return subject?.spec == nil ? nil : subject
    }

    func spec(of name: WorkloadName, in scope: DeploymentOrderScope) -> WorkloadSpec? {
        plannedOrderSubject(of: name, in: scope)?.spec
    }

    /// Returns the name of every workload that has a stored spec or a planned deployment action, including a planned removal.
    func namesOfWorkloadsWithOrders(in scope: DeploymentOrderScope) -> [WorkloadName] {
        Set((facts[scope]?.orders ?? [:]).keys).union((planned[scope] ?? [:]).keys).sorted()
    }

    /// The domain's specs that have volumes, as they will be after the operations planned so far.
    var domainSpecs: [WorkloadSpec] {
        namesOfWorkloadsWithOrders(in: .domain).compactMap { spec(of: $0, in: .domain) }.filter {
            !$0.volumes.isEmpty
        }
    }

    /// Returns each workload's group key, as it will be once `specs` are deployed. Workloads with the same nonempty key have
    /// their volumes snapshotted together; see `SharedSnapshotGroupPlanner`.
    func volumeGroupKeys(afterApplying specs: [WorkloadSpec]) -> [WorkloadName: String] {
        let names = Set(specs.map(\.workload))
        let current: [WorkloadSpec] = domainSpecs
        let all: [WorkloadSpec] = current.filter { !names.contains($0.workload) } + specs
        var keys: [WorkloadName: String] = SharedSnapshotGroupPlanner(among: facts.domain?.view.hosts ?? [])
            .groupKeys(
                for: all.filter { !$0.placement.home.isEmpty })
        // Keep the snapshot group key of a workload whose volumes are partway through a move to another host. A new key would
        // reissue the workload's outdated deployment, and the agent daemon would then no longer detect and repair that
        // deployment.
        for spec in SharedSnapshotGroupPlanner.specsInGroupsWithSeveralHomes(in: current)
        where keys[spec.workload] == "" {
            keys[spec.workload] = spec.placement.data.group
        }
        return keys
    }

    /// Adds operations that submit the deployment orders in batches.
    ///
    /// - Parameter isAtomic: whether to submit all orders in a single batch, regardless of their number.
    func addDeploymentOrders(
        _ orders: [PlannedDeploymentOrder], in scope: DeploymentOrderScope, isAtomic: Bool = false
    ) {
        let time = UInt64(clamping: facts.now.milliseconds)
        let completed: [PlannedDeploymentOrder] = orders.map { given in
            var order: PlannedDeploymentOrder = given
            order.expected = plannedOrderSubject(of: order.name, in: scope)
            order.subject = order.subject.inheritingTakeoverLease(from: order.expected?.spec, at: time)
            if case .fallback(let fallback) = order.former {
                order.former = .fallback(fallback.inheritingTakeoverLease(from: order.subject.spec, at: time))
            }
            planned[scope, default: [:]][order.name] = order.subject
            return order
        }
        let size: Int = isAtomic ? max(1, orders.count) : ChangePlanBuilder.batchSize
        for start in stride(from: 0, to: completed.count, by: size) {
            add(.place(Array(completed[start...].prefix(size)), scope))
        }
    }

    /// Returns the dependencies that can be met: those that are met already, and those on workloads that are about to start.
    func dependenciesMetOrStarting(_ needs: [StartDependency], starting: Set<WorkloadName>)
        -> [StartDependency]
    {
        needs.filter { need in
            starting.contains(need.workload)
                || DeploymentOrderScope.allCases.contains { facts[$0]?.placer.isDependencyMet(need) == true }
        }
    }

    /// Throws if one of the workloads runs on a host whose mesh release is too old for a stop timeout. That host would ignore the
    /// timeout, and might kill a program that the user wants to wait for.
    func requireStopTimeoutSupport(of names: [WorkloadName]) throws(PlanRefusal) {
        for status in facts.domain?.view.hosts.filter(\.isAlive).map(\.hostStatus) ?? []
        where status.details.generation < HostStatus.Details.projectsGeneration {
            guard let slot = status.assignments.keys.filter({ names.contains($0.workload) }).min() else {
                continue
            }
            throw .invalid(
                "\(slot) runs on \(status.host), whose earlier release can't kill it or change its stop timeout; nothing was changed",
                fix: "stop it without --timeout, or see mesh upgrade")
        }
    }

    func willCreateDirectory(_ path: String) -> Bool { newDirectories.contains(path) }

    func planDirectoryCreation(_ path: String) {
        if newDirectories.insert(path).inserted { add(.makeDirectory(path)) }
    }

    // MARK: Salts and keys

    /// Derives 32 pseudorandom bytes that reveal nothing about the results of other calls.
    func nextPseudorandomBytes() -> [UInt8] {
        derivedCount += 1
        return SHA256.hash(CBOR.array([.bytes(facts.entropy), .unsigned(derivedCount)]).encoded())
    }

    /// Returns the spec with a salt added, if it has none. The salt keeps hosts from testing password guesses against the spec's
    /// hash. mesh's internal specs get no salt, because every host may read them anyway.
    func addingSaltIfMissing(to given: WorkloadSpec) -> WorkloadSpec {
        guard given.saltLine.isEmpty, !IdentityPattern.meshOwn.matches(given.workload) else { return given }
        var spec: WorkloadSpec = given
        spec.appendSaltToConfiguration(Array(nextPseudorandomBytes().prefix(16)))
        return spec
    }

    // MARK: Queries for facts that the planner lacks

    /// Returns the answer to a planner query if `facts` has one. Otherwise adds the query to `openQuestions`, the list of queries
    /// still to be answered, and returns nil.
    @discardableResult
    func answerOrRecordQuery(_ question: PlannerQuery) -> PlannerQueryResult? {
        if let answer = facts.answers[question] { return answer }
        if asked.insert(question).inserted { openQuestions.append(question) }
        return nil
    }

    func queryBool(_ question: PlannerQuery) -> Bool {
        if case .flag(let value)? = answerOrRecordQuery(question) { value } else { false }
    }

    func queryText(_ question: PlannerQuery) -> String? {
        if case .text(let value)? = answerOrRecordQuery(question) { value } else { nil }
    }

    func queryFiles(_ question: PlannerQuery) -> [EmbeddedFile] {
        if case .files(let value)? = answerOrRecordQuery(question) { value } else { [] }
    }

    /// Returns the state that a path will have after the operations planned so far. Until the planner's query about the path is
    /// answered, assumes an empty directory.
    func plannedPathState(of path: String) -> PathContentState {
        if newDirectories.contains(path) { return .emptyDirectory }
        if case .path(let state)? = answerOrRecordQuery(.path(path)) { return state }
        return .emptyDirectory
    }

    func exists(_ path: String) -> Bool {
        if case .missing = plannedPathState(of: path) { false } else { true }
    }

    func queryArchive(of directory: String) -> DirectoryArchiveSummary? {
        if case .archive(let archive)? = answerOrRecordQuery(.archive(of: directory)) { archive } else { nil }
    }

    func queryOneOffRuns(in namespace: String) -> OneOffRunList {
        if case .runs(let runs)? = answerOrRecordQuery(.runs(namespace: namespace)) {
            runs
        } else {
            OneOffRunList()
        }
    }

    func queryPreviousDeploymentOrder(of name: WorkloadName, in scope: DeploymentOrderScope)
        -> PlacementOrder?
    {
        if case .order(let order)? = answerOrRecordQuery(.formerOrder(name, scope)) { order } else { nil }
    }

    func configuration(of spec: WorkloadSpec) -> WorkloadConfiguration? {
        if let typed = spec.decodedConfiguration { return typed }
        let answer: PlannerQueryResult? = answerOrRecordQuery(
            .configuration(text: spec.configuration, source: spec.source))
        if case .configuration(let configuration)? = answer { return configuration }
        return nil
    }

    var policy: CompiledPolicy? {
        if case .policy(let policy)? = answerOrRecordQuery(.policy) { policy } else { nil }
    }
}
