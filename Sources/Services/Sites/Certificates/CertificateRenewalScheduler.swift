// Decides which host generates the keys and orders the certificates that HTTPS sites need.
//
// The hosts that are reachable and capable of the task take turns in name order. The turn advances after each failed certificate
// order, and after five minutes without progress. Before acting, a host synchronizes its keys and certificates with the other
// responsive hosts. Another host may already have the certificate, and the others need the ACME account to answer the challenge.
// If two hosts act concurrently, one of the two keys or certificates is discarded later.

import AgentLogic
import HostSupport
import Orders
import Primitives
import SystemIO
import Workloads

package struct CertificateRenewalScheduler {
    private enum CredentialTask {
        case account
        case authority
        case order(ACMECertificateOrder)

        var id: String {
            if case .order(let order) = self {
                SharedSiteCredentialRecord.recordID(kind: .certificate, siteName: order.name)
            } else {
                "\(self)"
            }
        }
    }

    private static let turnMilliseconds = 300_000
    private static let jobsMaximum = 2

    private var jobs: [String: SiteAgentSubprocess] = [:]
    /// Set while a key or certificate is due. `digest` is a hash of the sites and their stored keys and certificates. `since` is
    /// when the wait began, and is reset whenever the hash changes.
    private var waiting: (digest: String, since: Int)?
    /// When this host last started synchronizing keys and certificates with the other hosts, in preparation for a task. `subject`
    /// identifies the sites and the ACME account at that time.
    private var round: (subject: String, time: Int)?
    private var pausesUntil = 0
    /// The reason why a due task can't be performed.
    private(set) var problem: CommandError?
    /// The last time that a host was removed from the domain. An ACME account key from before that time is replaced, because the
    /// removed host may know the key.
    var lastRemoval = 0

    var isBusy: Bool { !jobs.isEmpty }
    /// Whether a key or certificate needs to be created now, regardless of which host will create it.
    var hasDueTasks: Bool { waiting != nil }

    /// Collects the results of finished jobs, and returns whether there were any.
    mutating func reapFinishedJobs(at now: Int) -> Bool {
        let count = jobs.count
        for (id, job) in jobs {
            guard let result = job.resultIfFinished() else { continue }
            jobs[id] = nil
            // Pause if the job couldn't even record its failure, as on a full disk, because the certificate authority rate-limits
            // attempts.
            if case .failure(let error) = result {
                problem = error
                pausesUntil = now + CertificateRenewalScheduler.turnMilliseconds
            }
        }
        return jobs.count < count
    }

    private func dueKeyAndCertificateTasks(_ plan: SiteServingPlan, _ store: SiteCredentialStore)
        -> [CredentialTask]
    {
        let now = WallTime.currentSeconds()
        var tasks: [CredentialTask] =
            store[.authority] == nil && !plan.ownAuthorityNames.isEmpty ? [.authority] : []
        let orders = plan.acmeNames.compactMap { ACMECertificateOrder($0, in: plan) }
        if !orders.isEmpty, store[.account].map({ $0.time <= lastRemoval && lastRemoval < now }) ?? true {
            return tasks + [.account]
        }
        tasks += orders.filter { $0.isAttemptDue(in: store, at: now) }.map { .order($0) }
        return tasks
    }

    /// Starts creating the keys and certificates that are due, if it is this host's turn to create them.
    ///
    /// - Parameters:
    ///   - host: this host's name and capabilities.
    ///   - isServing: whether the Caddy web server is answering ACME challenges with the current config.
    mutating func startDueTasksIfOwnTurn(
        _ plan: SiteServingPlan, _ store: SiteCredentialStore, _ peers: inout SiteCredentialSyncScheduler,
        host: (name: String, status: SiteStatus.PeerStatus),
        isServing: Bool, at now: Int
    ) {
        guard now >= pausesUntil else { return }
        let due = plan.isWanted ? dueKeyAndCertificateTasks(plan, store) : []
        problem = nil
        guard !due.isEmpty else {
            waiting = nil
            round = nil
            return
        }
        let sites = plan.sitesDigest(in: .domain) + plan.sitesDigest(in: .host)
        if waiting?.digest != sites + store.digest { waiting = (sites + store.digest, now) }
        let waited = now - (waiting?.since ?? now)
        let hosts = peers.peerStatuses.merging([host.name: host.status]) { $1 }.filter(\.value.hasKeys)
        var lack: CommandError?
        let own = due.filter { task in
            var able = hosts
            var turn = waited / CertificateRenewalScheduler.turnMilliseconds
            if case .order(let order) = task {
                // If a site is deployed only on this host, this host must order its certificate, because the other hosts don't
                // know the site.
                let isShared = plan.byName[order.name]?.first?.scope == .domain
                able = hosts.filter { $1.hasLego && (isShared || $0 == host.name) }
                turn += order.lastFailedAttempt(in: store)?.failures ?? 0
            } else if plan.sitesDigest(in: .host) != "", host.status.hasKeys {
                return true
            }
            if able.isEmpty {
                lack =
                    host.status.hasKeys
                    ? SiteExternalProgram.lego.notInstalledError : CertificateRenewalScheduler.withoutKeys
            }
            return !able.isEmpty && able.keys.sorted()[turn % able.count] == host.name
        }
        if peers.haveAllResponsiveHostsSynced(at: now) { problem = lack }
        // If it's another host's turn, wait 15 seconds. Then synchronize keys and certificates with the other hosts, in case the
        // new key or certificate hasn't reached this host.
        guard !own.isEmpty || waited > 15_000 && lack == nil else { return }
        let subject = "\(sites) \(store[.account]?.rank ?? 0)"
        if round.map({ $0.subject != subject || now - $0.time > 60_000 && jobs.isEmpty }) ?? true {
            round = (subject, now)
            peers.scheduleExchanges(at: now)
        }
        guard isServing, peers.haveAllResponsiveHostsSynced(since: round?.time, at: now) else { return }
        for task in own where jobs[task.id] == nil && jobs.count < CertificateRenewalScheduler.jobsMaximum {
            jobs[task.id] = SiteAgentSubprocess {
                switch task {
                case .account: try store.addLocalRecords([try ACMEAccount.generateAccountKeyRecord()])
                case .authority: try store.addLocalRecords([try PrivateSiteAuthority.makeRoot(store.paths)])
                case .order(let order): try order.obtainAndStoreCertificate(in: store)
                }
                return ""
            }
        }
    }

    package static let withoutKeys = CommandError(
        "only a host that may run all workloads can obtain certificates",
        fix: "apply the site on such a host (mesh hosts), and keep one running")
}
