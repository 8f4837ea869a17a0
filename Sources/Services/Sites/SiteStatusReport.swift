// The state of each site as this host sees it, for `mesh site`, `mesh apply` and `mesh check`.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

package struct SiteStatusReport {
    package enum State: Equatable {
        case served
        /// The site is served, but will fail unless an operator acts.
        case endangered(CommandError)
        case waiting
        case stopped
        case failed(CommandError)

        package var problem: CommandError? {
            switch self {
            case .endangered(let why), .failed(let why): why
            case .served, .waiting, .stopped: nil
            }
        }

        package var displayName: String {
            switch self {
            case .served, .endangered: "served"
            case .waiting: "waiting"
            case .stopped: "stopped"
            case .failed: "failed"
            }
        }
    }

    package struct Row {
        package let name: String
        package let route: SiteServingPlan.Route
        package var state = State.served
        /// The certificate's expiry, in seconds since 1970. Nil if there is no certificate, as for plain HTTP, and for the
        /// domain's private authority.
        package var end: Int?
        /// The host that obtained the certificate.
        package var host: String?

        package var address: String { route.url(forName: name) }
    }

    static let warningSeconds = 14 * 86_400

    private let runner: RunnerClient
    package private(set) var plan: SiteServingPlan
    private(set) var store: SiteCredentialStore
    package private(set) var status: SiteStatus?

    package init(_ runner: RunnerClient) throws {
        self.runner = runner
        plan = try SiteServingPlan(runner)
        store = try SiteCredentialStore(runner.paths)
        status = SiteStatus(runner.paths)
    }

    /// Returns nil if no runner is running, or if the sites can't be read.
    init?(_ paths: MeshPaths) {
        guard let runner = try? RunnerClient(paths) else { return nil }
        try? self.init(runner)
    }

    package var rows: [Row] {
        let now = WallTime.currentSeconds()
        let isRemoved: Bool = HostMembership.exclusionReason(runner.paths) != nil
        return plan.routes.flatMap { route in
            let end = route.site.contents["certificate"].flatMap { X509Summary(pem: $0)?.end }
            return route.site.names.map { name in
                var row = Row(name: name, route: route, end: end)
                row.state = certificateState(&row, at: now)
                row.state = plan.isWanted && !isRemoved ? stateIfNotServed(route) ?? row.state : .stopped
                return row
            }
        }
    }

    /// Returns why Caddy isn't serving `route`, as a waiting or failed state, or nil if it is served.
    private func stateIfNotServed(_ route: SiteServingPlan.Route) -> State? {
        guard let status, status.ownPlan == plan.sitesDigest(in: .host),
            status.domainPlan == plan.sitesDigest(in: .domain),
            !status.store.isEmpty
        else { return .waiting }
        return (status.refused[route.id] ?? status.problem ?? status.blocked[route.ports[0].description]).map
        { .failed($0) }
    }

    private func certificateState(_ row: inout Row, at now: Int) -> State {
        switch plan.certificateSource(forHostName: row.name) {
        case .none: return .served
        case .own:
            if store[.authority] == nil { return status?.orderProblem.map { .failed($0) } ?? .waiting }
            return status?.signingProblem.map { .failed($0) } ?? .served
        case .files:
            guard let end = row.end, end - now < SiteStatusReport.warningSeconds else { return .served }
            let why = CommandError(
                "its certificate \(end < now ? "expired" : "expires") at \(WallTime.rfc3339(seconds: end))",
                fix: "replace the files, and apply again")
            return end < now ? .failed(why) : .endangered(why)
        case .acme:
            guard let order = ACMECertificateOrder(plan.certificateName(covering: row.name), in: plan) else {
                return .waiting
            }
            let held = store[.certificate, order.name]
            row.end = held?.end
            row.host = held?.host
            guard order.needsCertificate(in: store, at: now) else { return .served }
            let failure = order.lastFailedAttempt(in: store).map { CommandError($0.what, fix: $0.fix) }
            let closed =
                order.site.dns.isEmpty && failure != nil ? status?.blocked["\(order.site.httpPort)/tcp"] : nil
            let isValid = held.map { $0.end > now && $0.source == order.directory } ?? false
            guard let why = closed ?? failure ?? status?.orderProblem else {
                return isValid && store.lastUnsuccessfulCertificateAttempt(for: order.name)?.isForced != true
                    ? .served : .waiting
            }
            return isValid
                ? .endangered(CommandError("cannot renew its certificate: \(why.what)", fix: why.fix))
                : .failed(why)
        }
    }

    /// Retries the failed certificate requests of the sites in `rows`. The retry skips mesh's own backoff. Unless forced, it
    /// respects a retry time that the certificate authority has set.
    ///
    /// - Parameter isForced: whether to renew all ACME certificates of those sites, even valid ones.
    package func requestCertificates(_ rows: [Row], isForced: Bool) throws {
        let orders = Set(rows.map { plan.certificateName(covering: $0.name) }).compactMap {
            ACMECertificateOrder($0, in: plan)
        }
        try store.addLocalRecords(
            orders.filter {
                isForced
                    || $0.lastFailedAttempt(in: store).map { $0.end <= WallTime.currentSeconds() } == true
            }.map { order in
                var request = SharedSiteCredentialRecord(.attempt, order.name)
                request.isForced = isForced
                return request
            })
    }

    /// Waits until the sites that `isChosen` selects have left the state `waiting`, and the other hosts have their certificates.
    /// Gives up after `timeout`.
    ///
    /// - Parameter grace: the milliseconds for which a site's problem is treated as transient.
    package mutating func waitUntilSettled(
        graceMilliseconds grace: Int, timeoutMilliseconds timeout: Int, for isChosen: (Row) -> Bool
    ) throws -> [Row] {
        let begin = MonotonicTime.millisecondsExcludingSuspend()
        var stamps: [[Int]] = []
        while true {
            let present = DeploymentOrderScope.allCases.map {
                SiteCredentialStore.fileChangeStamp(at: runner.paths.deploymentOrdersDirectory($0))
            }
            if present != stamps {
                plan = try SiteServingPlan(runner)
                stamps = present
            }
            if store.directory == (try SiteCredentialStore.storeDirectoryPath(runner.paths)) {
                store.reload()
            } else {
                store = try SiteCredentialStore(runner.paths)
            }
            status = SiteStatus(runner.paths)
            let chosen = rows.filter(isChosen)
            let waited = MonotonicTime.millisecondsExcludingSuspend() - begin
            let isOver = chosen.allSatisfy {
                $0.state != .waiting && ($0.state.problem == nil || waited > grace)
            }
            let isCurrent = status?.store == store.digest && status?.isShared == true || !plan.isWanted
            if isOver && isCurrent || waited > timeout { return chosen }
            usleep(100_000)
        }
    }

    // MARK: Formatting

    package static func groupedByState(_ rows: [Row]) -> [(state: State, rows: [Row])] {
        var groups: [(state: State, rows: [Row])] = []
        for row in rows {
            if let index = groups.firstIndex(where: { $0.state == row.state }) {
                groups[index].rows.append(row)
            } else {
                groups.append((row.state, [row]))
            }
        }
        return groups
    }

    package static func addressSummary(_ rows: [Row]) -> String {
        rows.prefix(3).map(\.address).joined(separator: ", ")
            + (rows.count > 3 ? " and \(rows.count - 3) more" : "")
    }

    /// Returns the findings about sites that `mesh check` prints.
    package static func findings(_ paths: MeshPaths) -> [CheckFinding] {
        guard let report = SiteStatusReport(paths) else { return [] }
        var findings: [CheckFinding] = groupedByState(report.rows).compactMap { state, rows in
            switch state {
            case .served: .ok("sites", "\(addressSummary(rows)): served")
            case .stopped: nil
            case .waiting:
                .note("sites", "\(addressSummary(rows)): not served yet", fix: "see mesh site list")
            case .endangered(let why), .failed(let why):
                .error("sites", "\(addressSummary(rows)): \(why.what)", fix: why.fix)
            }
        }
        findings += report.plan.conflicts.map {
            .error("sites", "\($0.workload): \($0.failure.what)", fix: $0.failure.fix)
        }
        for name in Set(report.plan.routes.filter(\.site.hasAccessControl).map(\.workload)).sorted() {
            guard let spec = DeploymentOrderDiskReader.readWorkloadSpec(of: name, in: paths) else { continue }
            findings += spec.errorsForPortsBypassingSiteAccess(
                in: spec.published + (spec.decodedConfiguration?.publish ?? [])
            ).map {
                .note("sites", $0.what, fix: $0.fix)
            }
        }
        guard report.plan.isWanted, let status = report.status else { return findings }
        for (_, why) in status.blocked.sorted(by: { $0.key < $1.key })
        where !findings.contains(where: { $0.fix == why.fix }) {
            findings.append(.note("sites", why.what, fix: why.fix))
        }
        return findings
            + status.others.sorted { $0.key < $1.key }.map {
                .note("sites", "on \($0): \($1.what)", fix: $1.fix)
            }
    }
}
