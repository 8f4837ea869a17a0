// Decides which host makes the keys and orders the certificates that are due.
//
// The living hosts that can do it take turns in the order of their names. The turn passes on with each failure, and after five
// minutes without progress. Before it acts, a host exchanges records with all others: they may have the certificate already, and
// must know the account to answer the challenge. If two hosts act at once, only a certificate is wasted.

import AgentLogic
import HostSupport
import Orders
import Primitives
import SystemIO
import Workloads

package struct SiteRenewal {
    private enum Task {
        case account
        case authority
        case order(CertificateOrder)

        var id: String {
            if case .order(let order) = self { SiteRecord.id(.certificate, order.name) } else { "\(self)" }
        }
    }

    private static let turnMilliseconds = 300_000
    private static let jobsMaximum = 2

    private var jobs: [String: SiteJob] = [:]
    /// The digests of sites and records, and since when something is due with these.
    private var waiting: (digest: String, since: Int)?
    /// The last round of exchanges before a task, and the sites and account that it spread.
    private var round: (subject: String, time: Int)?
    private var pausesUntil = 0
    /// Why a task that is due can't be done.
    private(set) var problem: CommandError?
    /// When a host was last removed from the domain. It knows the account's key, which is replaced.
    var lastRemoval = 0

    var isBusy: Bool { !jobs.isEmpty }
    /// Whether something is due, on this host or another.
    var isWaiting: Bool { waiting != nil }

    /// - Returns: whether a job has ended.
    mutating func reap(at now: Int) -> Bool {
        let count = jobs.count
        for (id, job) in jobs {
            guard let result = job.result() else { continue }
            jobs[id] = nil
            // Not even the failure could be kept, as on a full disk. The authority counts each try.
            if case .failure(let error) = result {
                problem = error
                pausesUntil = now + SiteRenewal.turnMilliseconds
            }
        }
        return jobs.count < count
    }

    private func tasks(_ plan: SitePlan, _ store: SiteStore) -> [Task] {
        let now = WallTime.currentSeconds()
        var tasks: [Task] = store[.authority] == nil && !plan.ownAuthorityNames.isEmpty ? [.authority] : []
        let orders = plan.acmeNames.compactMap { CertificateOrder($0, in: plan) }
        if !orders.isEmpty, store[.account].map({ $0.time <= lastRemoval && lastRemoval < now }) ?? true {
            return tasks + [.account]
        }
        tasks += orders.filter { $0.isDue(in: store, at: now) }.map { .order($0) }
        return tasks
    }

    /// - Parameters:
    ///   - host: this one's name, and what it can do.
    ///   - isServing: whether challenges are answered by the present config.
    mutating func act(
        _ plan: SitePlan, _ store: SiteStore, _ peers: inout SitePeers,
        host: (name: String, status: SiteStatus.Peer),
        isServing: Bool, at now: Int
    ) {
        guard now >= pausesUntil else { return }
        let due = plan.isWanted ? tasks(plan, store) : []
        problem = nil
        guard !due.isEmpty else {
            waiting = nil
            round = nil
            return
        }
        let sites = plan.digest(.domain) + plan.digest(.host)
        if waiting?.digest != sites + store.digest { waiting = (sites + store.digest, now) }
        let waited = now - (waiting?.since ?? now)
        let hosts = peers.answers.merging([host.name: host.status]) { $1 }.filter(\.value.hasKeys)
        var lack: CommandError?
        let own = due.filter { task in
            var able = hosts
            var turn = waited / SiteRenewal.turnMilliseconds
            if case .order(let order) = task {
                // Other hosts don't know a site of this host's own orders.
                let isShared = plan.byName[order.name]?.first?.scope == .domain
                able = hosts.filter { $1.hasLego && (isShared || $0 == host.name) }
                turn += order.failure(in: store)?.failures ?? 0
            } else if plan.digest(.host) != "", host.status.hasKeys {
                return true
            }
            if able.isEmpty { lack = host.status.hasKeys ? SiteTool.lego.missing : SiteRenewal.withoutKeys }
            return !able.isEmpty && able.keys.sorted()[turn % able.count] == host.name
        }
        if peers.haveExchanged(at: now) { problem = lack }
        // Others wait for the host whose turn it is, and then look whether they have missed its result.
        guard !own.isEmpty || waited > 15_000 && lack == nil else { return }
        let subject = "\(sites) \(store[.account]?.rank ?? 0)"
        if round.map({ $0.subject != subject || now - $0.time > 60_000 && jobs.isEmpty }) ?? true {
            round = (subject, now)
            peers.exchangeAgain(at: now)
        }
        guard isServing, peers.haveExchanged(since: round?.time, at: now) else { return }
        for task in own where jobs[task.id] == nil && jobs.count < SiteRenewal.jobsMaximum {
            jobs[task.id] = SiteJob {
                switch task {
                case .account: try store.add([try ACMEAccount.record()])
                case .authority: try store.add([try OwnAuthority.root(store.paths)])
                case .order(let order): try order.carryOut(store)
                }
                return ""
            }
        }
    }

    package static let withoutKeys = CommandError(
        "only a host that may run all workloads can obtain certificates",
        fix: "apply the site on such a host (mesh hosts), and keep one running")
}
