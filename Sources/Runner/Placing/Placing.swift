// A placer, with the orders that it follows and the facts of this host.
//
// Theory of operation
//
//   Every runner has one for the orders that are for its host alone: a domain of one, which hears no other host. A host that
//   takes part in a domain has a second one for the domain's signed orders (Placing+Store). Both are the same HostPlacer,
//   which decides; the runner carries out.
//
//   All orders lie on this host's disk, and are read at the start. So no store that is empty or lost forgets any.

import Glibc
import Identity
import Placement
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

final class Placing {
    let scope: OrderScope
    let host: String
    let paths: MeshPaths
    /// The workloads that this host's issuer may name.
    var names: [IdentityPattern]
    var placer: HostPlacer
    var facts = HostPlacer.Facts()

    /// By their keys.
    var orders: OrderDisputes.Held = [:]
    /// The orders that held before the last change of each spec, for `mesh rollback`.
    var formerOrders: [String: [UInt8]] = [:]
    /// The part of each order that the placer decides by.
    var works: [WorkloadName: PlacedList.Work] = [:] { didSet { leases.isOutdated = true } }
    /// The fallbacks of orders whose versions have yet to prove themselves.
    var fallbacks: [WorkloadName: PlacementOrder] = [:]
    var files: OrderFiles
    lazy var leases = Leases(paths)
    var runs: DomainRuns
    let updates: ImageUpdates
    let probe = ResourceProbe()
    let frozenReaders = FrozenReaders()
    let duplicates: DuplicateHostWatch
    private let devices = DescribedDevices()
    var trust: TrustOnDisk
    var disputes = OrderDisputes()
    lazy var seals = SealWatch()
    var reviewsAt = MonotonicTime(nanoseconds: 0)
    /// Workloads whose orders have changed since the runner looked.
    var changed: Set<WorkloadName> = []
    /// Nil for a host's own orders.
    var store: SharedStore?
    var reports = DomainReports()
    /// Workloads that this host runs by orders of its own, and so not for the domain.
    var ownNames: Set<WorkloadName> = [] { didSet { if ownNames != oldValue { isOutdated = true } } }

    /// The host hands its work over, whatever duty it has.
    var isShuttingDown = false { didSet { isOutdated = true } }
    /// See `StrandedChanges.claimMarked`.
    var claimsMarkedUntil: MonotonicTime?

    /// Whether something is known that the last decision didn't know.
    var isOutdated = true
    private var decidedOn: [Slot: HostPlacer.Launch] = [:]
    /// When the next decision is due, whatever the placer says.
    private var decidesAt: MonotonicTime?
    /// When `decide` is due, besides the placer's own times.
    private var wakesAt: MonotonicTime?
    var next: MonotonicTime? { store?.isReached == false ? wakesAt : .earlier(wakesAt, placer.next) }
    /// When a decision last had something new to go by.
    private(set) var changedAt = MonotonicTime(nanoseconds: 0)

    /// Makes the placer for the orders of this host alone, which may not have an issuer yet.
    convenience init(own paths: MeshPaths, log: (String) -> Void) {
        let machine = HostUsage.machineName
        self.init(.host, Placing.issuer(paths)?.host ?? WorkloadName.hostLabel(machine), [], paths, log)
    }

    convenience init(domain paths: MeshPaths, log: (String) -> Void) throws(RunnerFailure) {
        guard let issuer = Placing.issuer(paths) else {
            throw RunnerFailure(
                "\(paths.withDomain.issuerCertificateFile) doesn't say which host this is",
                fix: "see mesh hosts")
        }
        self.init(.domain, issuer.host, issuer.names, paths, log)
    }

    private init(
        _ scope: OrderScope, _ host: String, _ names: [IdentityPattern], _ paths: MeshPaths,
        _ log: (String) -> Void
    ) {
        self.scope = scope
        self.host = host
        self.names = names
        self.paths = paths
        let begun = UInt64(max(0, WallTime.current().milliseconds))
        placer = HostPlacer(host: host, begun: begun)
        files = OrderFiles(paths, scope)
        runs = DomainRuns(paths, scope)
        trust = TrustOnDisk(paths)
        updates = ImageUpdates(paths, scope)
        duplicates = DuplicateHostWatch(
            host: host, paths: paths, clones: scope == .domain ? CloneWatch(paths, start: begun) : nil)
        if scope == .domain {
            store = SharedStore()
            facts.capacity.memory = UInt64(max(0, sysconf(Int32(_SC_PHYS_PAGES)))) * UInt64(getpagesize())
            facts.capacity.processors = UInt64(HostUsage.processors) * 1_000
        } else {
            // Reservations choose between hosts. The only one takes all that it is given.
            facts.capacity.memory = .max
            facts.capacity.processors = .max
        }
        loadOrders(log)
    }

    private static func issuer(_ paths: MeshPaths) -> (host: String, names: [IdentityPattern])? {
        guard let issuer = issuerCertificate(paths), case .host(let host)? = issuer.subject else {
            return nil
        }
        return (host, issuer.contents.names)
    }

    static func issuerCertificate(_ paths: MeshPaths) -> Certificate? {
        FileBytes.read(
            paths.withDomain.issuerCertificateFile, limit: Limits.certificateBytesMaximum + 1,
            followsLink: false
        )
        .flatMap { try? Certificate(canonical: $0) }
    }

    /// Whether it knows enough to decide.
    func isHeard(at now: MonotonicTime) -> Bool {
        guard let store else { return true }
        return store.heardAt.map { $0 <= now } ?? false
    }

    /// This host's zone, by the labels that an operator gave it.
    var zone: Zone? { Zone(labels: facts.labels) }

    /// The reason, other than capacity, why this host can't run the spec.
    func obstacle(to spec: WorkloadSpec) -> String? { EligibilityCheck(self, devices).obstacle(to: spec) }

    // MARK: Decisions

    /// Returns no orders if nothing has changed, so heartbeats alone cost next to nothing.
    func decide(
        _ launches: InstanceSupervisor.Launches, _ supervisor: InstanceSupervisor, _ uses: VolumeUses,
        at now: MonotonicTime
    ) -> [HostPlacer.Order] {
        files.retry(at: now)
        wakesAt = files.next
        guard store == nil || store?.heardAt != nil else { return [] }
        placer.stayAwake(at: now)
        beat(at: now)
        probe.measure(self, at: now)
        reviewOrders(at: now)
        reviewSeals(at: now)
        var orders: [HostPlacer.Order] = []
        let due = MonotonicTime?.earlier(placer.next, decidesAt)
        let isChanged: Bool = isOutdated || launches.all != decidedOn
        if isChanged { changedAt = now }
        if isChanged || due.map({ $0 <= now }) == true {
            isOutdated = false
            decidedOn = launches.all
            orders = placer.decide(
                launches.all, store == nil ? facts : domainFacts(supervisor, uses, at: now), at: now)
            decidesAt = store?.decidesAt(after: now)
            // Repeat the orders later, in case the runner can't carry them out.
            if !orders.isEmpty { decidesAt = .earlier(decidesAt, now + Limits.heartbeatInterval) }
        }
        showStatus(at: now)
        for time in [decidesAt, launches.next, isStatusUnshown ? store?.showsAt : nil] {
            wakesAt = .earlier(wakesAt, time)
        }
        if store != nil { wakesAt = .earlier(wakesAt, seals.sealing.next) }
        return orders
    }

    /// A workload that was to run here can't be kept. In a domain another host gets it, until this one looks again.
    func refuse(_ workload: WorkloadName, because why: String) {
        guard facts.obstacles.updateValue(why, forKey: workload) != why else { return }
        isOutdated = true
    }

    /// Needs that the other placer's workloads meet.
    func meetNeeds(by other: Placing) {
        let met = Set(placer.specs.values.flatMap(\.needs).filter { other.placer.isMet($0) })
        if met != facts.metNeeds {
            facts.metNeeds = met
            isOutdated = true
        }
    }

    // MARK: Answers to mesh

    func placed(at now: MonotonicTime) -> PlacedList {
        var list = PlacedList()
        (list.host, list.isHeard) = (host, isHeard(at: now))
        list.works = works.values.sorted { $0.workload < $1.workload }
        let known = Set(placer.others.map(\.host))
        list.formerHosts = (store?.statuses.values.filter { !known.contains($0.host) } ?? [])
            .sorted { $0.host < $1.host }.map { $0.encoded() }
        return list
    }

    func hosts(at now: MonotonicTime) -> [PlacedHost] {
        guard isHeard(at: now), !awaitsKeys(at: now) else { return [] }
        return placer.allHosts.map {
            PlacedHost(
                hostStatus: withRefusals($0).encoded(), isAlive: placer.isAlive($0.host, at: now),
                silence: placer.silence(of: $0.host, at: now).map { $0.milliseconds / 1_000 })
        }
    }
}
