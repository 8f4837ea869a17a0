// The per-host process that manages HTTPS sites. The host agent (`HostAgent`) keeps this process running while any deployment
// order has a site.
//
// Theory of operation
//
//   The site agent derives a `SiteServingPlan` from the current deployment orders, and `SiteController` decides which of the plan's
//   sites to serve. These sites and the `SiteCredentialStore` determine the config of the web server Caddy, which runs as the
//   workload `mesh/sites`. Caddy continues to serve while the site agent is down.
//
//   The site agent exchanges keys and certificates with the other hosts (`SiteCredentialSyncScheduler`). The hosts take turns at
//   obtaining certificates (`CertificateRenewalScheduler`).

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

package final class SiteAgent {
    private static let lookMilliseconds = 3_000

    private let paths: MeshPaths
    private var plan = SiteServingPlan([])
    private var orderFiles: [String] = []
    private var store: SiteCredentialStore
    private var server: CaddySupervisor
    private var peers = SiteCredentialSyncScheduler()
    private var renewal = CertificateRenewalScheduler()
    private var host = (name: "", status: SiteStatus.PeerStatus())
    private var ownChange: [Int] = []
    private var status = SiteStatus()
    private var written: SiteStatus?
    private var changes: SiteChangeWatcher

    /// Returns whether any sites are deployed, or the Caddy workload of former sites still exists.
    package static func hasSitesOrLeftoverServer(_ paths: MeshPaths) -> Bool {
        if DeploymentOrderDiskReader.readDeploymentOrder(
            forKey: PlacementOrder.storeKey(of: .sites), scope: .host, in: paths) != nil
        {
            return true
        }
        guard let runner = try? RunnerClient(paths) else { return false }
        return (try? SiteServingPlan.routesOfDeployedWorkloads(from: runner).routes.isEmpty) == false
    }

    package init(_ paths: MeshPaths) throws {
        self.paths = paths
        store = try SiteCredentialStore(paths)
        server = CaddySupervisor(paths: paths)
        changes = SiteChangeWatcher(paths)
    }

    package func run() throws {
        ScratchDirectory.removeAbandoned(paths)
        var (seen, nextCheckAt, plansAt) = ([[Int]](), 0, 0)
        while true {
            let now = MonotonicTime.millisecondsExcludingSuspend()
            changes.watch(
                [store.directory] + DeploymentOrderScope.allCases.map(paths.deploymentOrdersDirectory))
            let hasEnded = [peers.reapFinishedExchanges(at: now), renewal.reapFinishedJobs(at: now)].contains(
                true)
            let stamps = [
                orderPaths.flatMap(SiteCredentialStore.fileChangeStamp),
                SiteCredentialStore.fileChangeStamp(at: store.directory),
            ]
            if hasEnded || stamps != seen || now >= nextCheckAt {
                guard let runner = try RunnerClient(paths) else {
                    throw CommandError("mesh-runner isn't running", fix: "see mesh ps")
                }
                // Also reread the deployment orders every 30 seconds, because on a full disk an order can change without its file
                // changing.
                if stamps.first != seen.first || now >= plansAt {
                    try reloadDeploymentOrders(runner)
                    plansAt = now + 30_000
                }
                try reconcile(runner, at: now)
                // Check only hourly if there are no sites, because the site agent's queries would keep an idle runner process
                // from exiting.
                let pause =
                    server.isStarting
                    ? 100 : plan.routes.isEmpty ? 3_600_000 : nextCheckDelayMilliseconds(at: now)
                seen = stamps
                nextCheckAt = now + pause
            }
            let isBusy: Bool = peers.isBusy || renewal.isBusy || server.isStarting
            if changes.wait(
                milliseconds: isBusy ? 50 : nextCheckAt - MonotonicTime.millisecondsExcludingSuspend())
            {
                nextCheckAt = min(nextCheckAt, now + SiteAgent.lookMilliseconds)
            }
        }
    }

    private func nextCheckDelayMilliseconds(at now: Int) -> Int {
        let isSettled: Bool =
            status.problem == nil && status.blocked.isEmpty && status.others.isEmpty && status.isShared
            && status == written && !renewal.hasDueTasks
        return isSettled
            ? changes.pace.delayUntilNextRun(atLeast: SiteAgent.lookMilliseconds, at: now)
            : SiteAgent.lookMilliseconds
    }

    /// The paths to check for changes: the order directories, and the order files that have sites. Those files are listed because
    /// stopping a workload may modify its file in place, which doesn't change the directory.
    private var orderPaths: [String] {
        DeploymentOrderScope.allCases.map(paths.deploymentOrdersDirectory) + orderFiles
    }

    private func reloadDeploymentOrders(_ runner: RunnerClient) throws {
        plan = try SiteServingPlan(runner)
        orderFiles = Set(
            plan.routes.map { paths.deploymentOrderFile(PlacementOrder.storeKey(of: $0.workload), $0.scope) }
        )
        .sorted()
        host.name = ImageServerWorkload.localHostName(paths) ?? ""
        host.status.hasKeys = AuthenticatedHost.localHost(paths)?.mayRunEverything ?? true
        let keys = FileBytes.entryNames(inDirectory: paths.deploymentOrdersDirectory(.domain)).filter {
            $0.hasPrefix(PlacementOrder.keyPrefix + "host")
        }
        for order in keys.compactMap({
            DeploymentOrderDiskReader.readDeploymentOrder(forKey: $0, scope: .domain, in: paths)
        }) {
            guard case .host(_, PlacementOrder.removedDuty, _) = order.subject else { continue }
            renewal.lastRemoval = max(renewal.lastRemoval, Int(order.issuedAt.milliseconds / 1_000))
        }
    }

    private func reconcile(_ runner: RunnerClient, at now: Int) throws {
        if store.directory != (try SiteCredentialStore.storeDirectoryPath(paths)) {
            store = try SiteCredentialStore(paths)
        }
        if store.localChangeStamp != ownChange {
            ownChange = store.localChangeStamp
            peers.scheduleExchanges(at: now)
        }
        store.reload()
        host.status.hasLego = SiteExternalProgram.lego.path != nil
        // The other reachable hosts, or nil if their statuses haven't been received yet. Empty if the domain has no sites.
        var others: [HostStatus]? = []
        if !self.plan.sitesDigest(in: .domain).isEmpty {
            let all = try DomainHosts(runner)?.allHosts() ?? []
            others =
                all.isEmpty
                ? nil : all.filter { $0.isAlive && $0.hostStatus.host != host.name }.map(\.hostStatus)
        }
        if let others { peers.updatePeers(reachableHosts: others) }
        let plan: SiteServingPlan = server.removingSitesCaddyRejects(from: self.plan)
        try server.reconcile(plan, store, runner, at: now)
        if others != nil {
            // Request certificates only if some host is serving the sites, because an unanswered ACME challenge counts against
            // the certificate authority's rate limit.
            let isServed = server.problem == nil || peers.peerStatuses.values.contains { $0.problem.isEmpty }
            renewal.startDueTasksIfOwnTurn(
                plan, store, &peers, host: host, isServing: !server.isStarting && isServed, at: now)
        }
        if !server.isStarting {
            (status.ownPlan, status.domainPlan, status.store) = (
                plan.sitesDigest(in: .host), plan.sitesDigest(in: .domain), store.digest
            )
        } else {
            status.store = ""
        }
        status.problem = server.problem
        status.refused = server.controller.refusals.mapValues {
            CommandError(
                "Caddy rejected the site: \($0)",
                fix: "correct the site, and apply again; other sites are served")
        }
        status.blocked = server.blocked
        status.signingProblem = server.signingProblem
        status.orderProblem = renewal.problem
        status.isShared = peers.haveAllResponsiveHostsSynced(at: now)
        status.others = peers.problems
        if status != written, (try? status.write(paths)) != nil { written = status }
        SiteAlerts.writeAlertsFile(self.plan, store, status, paths)
        peers.startDueExchanges(paths, at: now)
    }
}
