// Searches the DHT for the other hosts of this domain, and announces this host there.
//
// Theory of operation
//
//   `DHTSearchSchedule` decides when to search. The process `mesh-node rendezvous` runs the search, and reports the results.
//   `DiscoveredAddressScheduler` collects the results, and passes a few at a time to `NodeConnectionPlanner`.
//
//   While no DHT node is known, the `bootstrap` names are looked up before each search. The mesh node does that itself, because
//   it may use the DNS resolver. DHT nodes that have responded are saved to disk. New results are accepted only while a host is
//   missing. Otherwise anyone who publishes addresses in the DHT would be dialled constantly.

import Glibc
import Identity
import Logging
import NIOCore
import NIOPosix
import NodeLogic
import Primitives
import Rendezvous
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// Discovers the domain's other hosts through the DHT. Must be used on one event loop.
final class DHTHostDiscovery {
    /// The inputs of a search, read when it begins.
    struct DHTSearchParameters {
        var key: DiscoveryKey
        /// The port to announce, or nil if other hosts can't connect to this one.
        var port: UInt16?
    }

    private(set) var endpoints = DiscoveredAddressScheduler()
    private(set) var status = DHTSearchStatus()
    private let eventLoop: any EventLoop
    private let logger: Logger
    private let facts: () -> DHTSearchParameters?
    /// Called when the set of discovered endpoints that should be dialled may have changed.
    private let changed: () -> Void
    private var bootstrap: [String]
    private var process: DHTProcessHandle?
    private var plan = DHTSearchSchedule(at: MonotonicTime.current())
    private var isMissing = false
    /// The DHT keys that the current search is still looking up.
    private var open: [DHTKey: Bool] = [:]
    private var outcome = DHTNode.SearchOutcome()
    /// The known DHT nodes with which the next search starts. If empty, the search starts with the bootstrap nodes.
    private var known: [DHTEndpoint]
    private let file: DHTNodesFile
    private var met: Set<String> = []
    private var timer: Scheduled<Void>?
    private var isStopped = false

    init(
        bootstrap: [String], _ file: DHTNodesFile, logger: Logger, on eventLoop: any EventLoop,
        facts: @escaping () -> DHTSearchParameters?, changed: @escaping () -> Void
    ) {
        self.bootstrap = bootstrap
        self.file = file
        known = file.read(forBootstrapNames: bootstrap)
        self.logger = logger
        self.eventLoop = eventLoop
        self.facts = facts
        self.changed = changed
        scheduleNextTimer()
    }

    func setBootstrapNodes(_ bootstrap: [String]) {
        guard bootstrap != self.bootstrap else { return }
        self.bootstrap = bootstrap
        known = []
        scheduleEarlySearch()
    }

    func stop() {
        isStopped = true
        timer?.cancel()
        process?.stop()
        process = nil
    }

    // MARK: Events from the node

    func setAnyHostMissing(_ isMissing: Bool) {
        guard isMissing != self.isMissing else { return }
        self.isMissing = isMissing
        plan.recordWhetherHostsAreMissing(isMissing, at: MonotonicTime.current())
        scheduleNextTimer()
    }

    /// Brings the next search forward, for example because this host's addresses have changed.
    func scheduleEarlySearch() {
        plan.scheduleSearchSoon(at: MonotonicTime.current())
        scheduleNextTimer()
    }

    func isDiscoveredAddress(_ address: String) -> Bool { endpoints.activeAddresses.contains(address) }

    func recordHostConnected(_ address: String) {
        guard isDiscoveredAddress(address) else { return }
        endpoints.markConnected(address)
        met.insert(address)
        status.met = UInt64(met.count)
        logger.info("discovered a host of this domain on the internet at \(address)")
    }

    func recordHostDisconnected(_ address: String) {
        guard isDiscoveredAddress(address) else { return }
        endpoints.markDisconnected(address, at: MonotonicTime.current())
        met.remove(address)
        status.met = UInt64(met.count)
        changed()
        scheduleNextTimer()
    }

    // MARK: Timers

    private func scheduleNextTimer() {
        timer?.cancel()
        guard let next = MonotonicTime?.earlier(plan.next, endpoints.nextDeadline) else { return }
        let duration = next - MonotonicTime.current()
        timer = eventLoop.assumeIsolated().scheduleTask(
            in: .nanoseconds(Int64(clamping: duration.nanoseconds))
        ) {
            self.handleTimer()
        }
    }

    private func handleTimer() {
        let now = MonotonicTime.current()
        let before = endpoints.activeAddresses
        endpoints.passTime(to: now)
        status.found = UInt64(endpoints.count)
        if endpoints.activeAddresses != before { changed() }
        if let next = plan.next, next <= now {
            plan.markSearchInProgress()
            startSearch()
        }
        scheduleNextTimer()
    }

    // MARK: Searching

    private func startSearch() {
        guard known.isEmpty else { return startDHTLookups(entryNodes: known) }
        let names = bootstrap
        NIOThreadPool.singleton.runIfActive(eventLoop: eventLoop) { DHTHostDiscovery.resolve(names) }
            .assumeIsolated()
            .whenComplete { result in
                let found = (try? result.get()) ?? []
                if found.isEmpty {
                    self.failSearch("cannot resolve any of these names: \(names.joined(separator: ", "))")
                } else {
                    self.startDHTLookups(entryNodes: found.compactMap { DHTEndpoint($0) })
                }
            }
    }

    private func startDHTLookups(entryNodes entries: [DHTEndpoint]) {
        guard !isStopped else { return }
        guard let facts = facts() else { return failSearch("this host has no certificate") }
        if process == nil {
            do throws(SystemError) {
                process = try DHTProcessHandle(
                    on: eventLoop, report: { [unowned self] in handleReport($0) },
                    ended: { [unowned self] in
                        process = nil
                        known = []
                        failSearch($0)
                    })
            } catch { return failSearch("\(error)") }
        }
        process?.send(.begin(at: Array(entries.prefix(DHTLimits.entriesMaximum))))
        outcome = DHTNode.SearchOutcome()
        let (today, other) = facts.key.dhtKeysForTodayAndAdjacentDay(at: Now.current().wall)
        open = [:]
        for (bytes, port) in [(today, facts.port), (other, nil)] {
            guard let key = DHTKey(bytes) else { continue }
            open[key] = true
            process?.send(.search(key, port: port))
        }
    }

    private func handleReport(_ report: DHTProcessReport) {
        switch report {
        case .found(let found, let key):
            guard isMissing, open[key] != nil else { return }
            endpoints.recordAddressesFromDHT(found.map { "\($0.endpoint)" }, at: MonotonicTime.current())
            scheduleNextTimer()
        case .ended(let key, let part):
            guard open.removeValue(forKey: key) != nil else { return }
            // Take the maximum instead of the sum, because both lookups query many of the same DHT nodes.
            outcome.answered = max(outcome.answered, part.answered)
            outcome.kept += part.kept
            if open.isEmpty { finishSearch() }
        case .knows(let endpoints, _):
            known = endpoints
            file.save(endpoints, forBootstrapNames: bootstrap)
        }
    }

    private func finishSearch() {
        guard outcome.answered > 0 else {
            known = []
            return failSearch("no DHT node responded; check that outbound UDP is allowed")
        }
        if !status.problem.isEmpty || status.searches == 0 {
            logger.info(
                "\(outcome.answered) BitTorrent DHT nodes responded; searching for other hosts"
            )
        }
        status.problem = ""
        status.searches += 1
        status.answered = UInt64(outcome.answered)
        status.kept = UInt64(outcome.kept)
        plan.recordSearchFinished(hasFailed: false, at: MonotonicTime.current())
        scheduleNextTimer()
    }

    private func failSearch(_ problem: String) {
        guard !isStopped else { return }
        if status.problem != problem { logger.notice("internet discovery failed: \(problem)") }
        status.problem = problem
        open = [:]
        plan.recordSearchFinished(hasFailed: true, at: MonotonicTime.current())
        scheduleNextTimer()
    }

    /// Resolves `host:port` names to endpoints, blocking the calling thread.
    private static func resolve(_ names: [String]) -> [Endpoint] {
        names.flatMap { name -> [Endpoint] in
            guard let (host, port) = try? ConfigurationGrammar.parseHostAndPort(name, fix: "") else {
                return []
            }
            return (try? ResolvedAddress.resolveAll(of: host, port: port))?.compactMap(\.endpoint) ?? []
        }
    }
}

extension NeighbourConnections {
    /// Starts, updates or stops internet discovery according to the config and the domain's policy.
    func startOrStopDHTDiscovery() {
        guard hasBegun else { return }
        guard configuration.isDiscoveryEnabled(.internet) || delegate.isSearchedOnInternet else {
            guard let search = internet else { return }
            internet = nil
            search.stop()
            return perform(neighbourhood.setDiscoveredAddresses([], at: MonotonicTime.current()))
        }
        let bootstrap =
            configuration.bootstrap.isEmpty ? NodeConfiguration.usualBootstrap : configuration.bootstrap
        if let internet { return internet.setBootstrapNodes(bootstrap) }
        internet = DHTHostDiscovery(
            bootstrap: bootstrap, DHTNodesFile(path: tableNodesFile, logger: logger), logger: logger,
            on: eventLoop,
            facts: { [unowned self] in
                guard let key = discoveryKey else { return nil }
                let port = reach.isReachable == false ? nil : presence.endpoints.first?.port
                return DHTHostDiscovery.DHTSearchParameters(key: key, port: port)
            },
            changed: { [unowned self] in
                guard let internet else { return }
                perform(
                    neighbourhood.setDiscoveredAddresses(
                        internet.endpoints.activeAddresses, at: MonotonicTime.current()))
            })
        internet?.setAnyHostMissing(neighbourhood.isMissingHosts)
    }
}
