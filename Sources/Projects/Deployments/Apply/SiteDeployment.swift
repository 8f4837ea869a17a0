// The steps of `mesh apply` for sites: filling in each site's details for the deployment orders, and waiting until the sites are
// served.

import AgentLogic
import Applications
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Orders
import Primitives
import Sites
import Workloads

package enum SiteDeployment {
    private static let timeoutMilliseconds = 60_000
    /// How long a site's problem is treated as transient. The site agent checks again within this time, and may find it fixed.
    private static let graceMilliseconds = 4_000

    /// Fills in each website's port, files and password hashes. Also allows `mesh/sites`, the workload that serves the websites,
    /// to call the workloads behind them.
    ///
    /// - Parameter removed: the workloads that the same command removes. The site addresses of these workloads count as free.
    package static func resolveSiteDetails(
        of applied: [WorkloadToApply], removing removed: [WorkloadName] = [], directories: MeshDirectories
    ) throws
        -> [WorkloadToApply]
    {
        var workloads = applied
        var routes: [SiteServingPlan.Route] = []
        for (index, workload) in applied.enumerated() where !workload.spec.placement.sites.isEmpty {
            let sites = try workload.spec.placement.sites.flatMap(\.splitByScheme).compactMap {
                site -> WebsiteConfiguration? in
                do { return try siteWithResolvedDetails(site, of: workload, paths: directories.paths) } catch
                {
                    let failure = CommandError(error)
                    try throwOrWarnAboutSite(
                        of: workload, problem: "the site \(site.names[0]): \(failure.what)", fix: failure.fix)
                    return site.hasAccessControl ? site.denyingAllClients : nil
                }
            }
            workloads[index].spec.placement.sites = sites
            routes += sites.map {
                SiteServingPlan.Route(workload: workload.spec.workload, scope: .host, site: $0)
            }
        }
        let runner: RunnerClient? =
            routes.isEmpty && applied.allSatisfy(\.configuration.publish.isEmpty)
            ? nil : try RunnerClient.connectOrStartIfWorkloadsExist(directories)
        if let runner {
            try AddressConflictChecks.requirePortsAndSitesFree(workloads, removing: removed, runner)
        }
        guard !routes.isEmpty else { return workloads }
        let standing: [SiteServingPlan.Route] =
            try runner.map { try SiteServingPlan.routesOfDeployedWorkloads(from: $0).routes } ?? []
        try mergeRoutesRejectingConflicts(
            &routes, withDeployed: standing.filter { !removed.contains($0.workload) }, workloads: &workloads)
        for call in routes.filter({ !$0.site.deniesAllClients }).flatMap({
            [$0.call, $0.login].compactMap { $0 }
        }) {
            guard let index = workloads.firstIndex(where: { call.target == $0.spec.workload }),
                let port = call.port
            else { continue }
            workloads[index].configuration.allowCallsToPublishedPorts(
                from: .sites, publications: [PortPublication(port: ServicePort(port, .tcp), target: port)])
        }
        return workloads
    }

    /// Adds the deployed routes of other workloads to `routes`, and reports their conflicts with the applied routes.
    private static func mergeRoutesRejectingConflicts(
        _ routes: inout [SiteServingPlan.Route], withDeployed standing: [SiteServingPlan.Route],
        workloads: inout [WorkloadToApply]
    ) throws {
        let names = Set(workloads.map(\.spec.workload))
        for (index, route) in routes.enumerated() {
            // An unchanged site keeps the time at which it first took its address. A new or changed site gets no such time, and
            // so counts as the newest. This keeps a new or changed site from displacing a deployed one.
            routes[index].claims = standing.first { $0.id == route.id }?.claims
        }
        let losers = Set(SiteServingPlan(standing).conflicts.filter { names.contains($0.other) }.map(\.site))
        routes = standing.filter { !names.contains($0.workload) && !losers.contains($0.site) } + routes
        for conflict in SiteServingPlan(routes).conflicts {
            guard let index = workloads.firstIndex(where: { $0.spec.workload == conflict.workload }) else {
                continue
            }
            try throwOrWarnAboutSite(
                of: workloads[index], problem: conflict.failure.what, fix: conflict.failure.fix)
            // Remove the site that lost the conflict from its spec, or make it deny all clients if it has access control.
            // Otherwise a host of release 0.2.0 would give the site's address to the workload whose name sorts first.
            if !names.contains(conflict.other) {
                workloads[index].spec.placement.sites = workloads[index].spec.placement.sites.compactMap {
                    site in
                    site != conflict.site ? site : site.hasAccessControl ? site.denyingAllClients : nil
                }
            }
        }
    }

    private static func throwOrWarnAboutSite(of workload: WorkloadToApply, problem what: String, fix: String)
        throws
    {
        let failure = CommandError("\(workload.spec.workload): \(what)", fix: fix, exitCode: 2)
        guard workload.isFromManifest else { throw failure }
        UserNotices.send("note: an Ingress rule isn't served: \(failure)\n")
    }

    private static func siteWithResolvedDetails(
        _ given: WebsiteConfiguration, of workload: WorkloadToApply, paths: MeshPaths
    ) throws
        -> WebsiteConfiguration
    {
        var site = given
        site.port = try site.port ?? inferPort(of: workload, paths)
        let users: [Substring] = site.passwords.map { $0.prefix { $0 != ":" } }
        if let user = users.first(where: { user in users.count { $0 == user } > 1 }) {
            throw CommandError(
                "the user \(user) has several passwords",
                fix: "keep only one; an override file's list is appended to the first file's")
        }
        site.passwords = try site.passwords.map {
            try SitePasswordHashing.hashed($0, for: workload.spec.workload)
        }
        let source = workload.compose?.file ?? workload.spec.source
        for (key, path) in site.files where site.contents[key] == nil {
            let directory = source.lastIndex(of: "/").map { source[...$0] } ?? ""
            let bytes = try FileContent.read(path.hasPrefix("/") ? path : directory + path, atMost: 65_537)
            guard bytes.count <= 65_536 else {
                throw CommandError("\(path) is larger than 64 KiB", fix: "specify a PEM file")
            }
            // Strip carriage returns and non-ASCII bytes, because editors may add Windows line endings and a byte order mark.
            site.contents[key] = String(decoding: bytes.filter { $0 != 13 && $0 < 128 }, as: UTF8.self)
        }
        for key in ["certificate", "trust"]
        where site.contents[key].map({ X509Summary(pem: $0) == nil }) == true {
            throw CommandError("\(site.files[key] ?? key) contains no certificate", fix: "specify a PEM file")
        }
        try verifyUserSuppliedCertificate(of: site, paths: paths)
        return site
    }

    /// Verifies that a user-supplied certificate covers the site's names and matches its key, because one bad pair makes Caddy
    /// reject its whole config.
    private static func verifyUserSuppliedCertificate(of site: WebsiteConfiguration, paths: MeshPaths) throws
    {
        guard let certificate = site.contents["certificate"], let key = site.contents["key"],
            let facts = X509Summary(pem: certificate)
        else { return }
        let file = site.files["certificate"] ?? ""
        let keyFile = site.files["key"] ?? ""
        if let name = site.names.first(where: { !facts.covers($0) }) {
            throw CommandError(
                "\(file) is for \(facts.names.isEmpty ? "no name" : facts.names.prefix(5).joined(separator: ", ")), not for \(name)",
                fix: "specify a file that starts with the site's certificate")
        }
        let scratch = try ScratchDirectory(paths)
        let wanted = try SiteExternalProgram.runOpenSSL(arguments: [
            "x509", "-pubkey", "-noout", "-in", try scratch.write(certificate, to: "certificate"),
        ])
        let found = try? SiteExternalProgram.runOpenSSL(arguments: [
            "pkey", "-pubout", "-passin", "pass:", "-in", try scratch.write(key, to: "key"),
        ])
        guard found == wanted else {
            throw CommandError(
                "the key \(keyFile) does not match \(file)",
                fix: "specify the matching PEM key, without a passphrase")
        }
    }

    /// Infers the program's port from the first of these that specifies any: `serves`, `publish`, `health`, the image.
    private static func inferPort(of workload: WorkloadToApply, _ paths: MeshPaths) throws -> UInt16 {
        let configuration = workload.configuration
        var checked: [UInt16] = []
        if case .probe(let probe)? = configuration.health?.test { checked = [probe.port] }
        let image = (try? ImageNameArgument.parseImageName(configuration.image.name)).flatMap {
            ImageStore(paths: paths).image($0)
        }
        let hints = [
            configuration.serves.filter { $0 != .any && $0.protocol == .tcp }.map(\.port),
            configuration.publish.filter { $0.port.protocol == .tcp && $0.callee == nil }.map(\.target),
            checked,
            (image?.ports ?? []).filter { !$0.hasSuffix("/udp") }.compactMap {
                UInt16($0.prefix { $0 != "/" })
            },
        ]
        let ports = Set(hints.first { !$0.isEmpty } ?? [])
        // Prefer port 80. Also assume port 80 if nothing specifies a port and the image is missing, because a dry run doesn't
        // fetch the image.
        if ports.contains(80) || ports.isEmpty && image == nil && !configuration.image.name.isEmpty {
            return 80
        }
        guard let only = ports.first, ports.count == 1 else {
            throw CommandError(
                ports.isEmpty
                    ? "the program's port is unknown"
                    : "the program has several ports: "
                        + "\(ports.sorted().map { "\($0)" }.joined(separator: ", "))",
                fix: "write site: {name: NAME, port: \(ports.min() ?? 8_080)}")
        }
        return only
    }

    // MARK: Waiting until the applied sites are served

    /// Waits until the applied sites are served, and adds the results to `outcomes`. A certificate request that failed earlier is
    /// retried immediately, unless the certificate authority has asked for a later retry.
    package static func waitUntilSitesServed(
        _ workloads: [WorkloadToApply], _ paths: MeshPaths, _ outcomes: inout WorkloadOutcomes
    )
        throws
    {
        for bypass in workloads.flatMap({
            $0.spec.errorsForPortsBypassingSiteAccess(in: $0.configuration.publish)
        }
        ) {
            UserNotices.send("note: \(bypass)\n")
        }
        let names = Set(workloads.filter { !$0.spec.placement.sites.isEmpty }.map(\.spec.workload))
        guard !names.isEmpty, let runner = try RunnerClient(paths) else { return }
        let lenient = Set(workloads.filter(\.isFromManifest).map(\.spec.workload))
        var report = try SiteStatusReport(runner)
        try report.requestCertificates(
            report.rows.filter { names.contains($0.route.workload) && $0.state.problem != nil },
            isForced: false)
        let rows = try report.waitUntilSettled(
            graceMilliseconds: graceMilliseconds, timeoutMilliseconds: timeoutMilliseconds
        ) {
            names.contains($0.route.workload)
        }
        for (workload, rows) in Dictionary(grouping: rows, by: \.route.workload).sorted(by: {
            $0.key < $1.key
        }) {
            for (state, rows) in SiteStatusReport.groupedByState(rows) {
                let addresses = SiteStatusReport.addressSummary(rows)
                switch state {
                case .served, .endangered:
                    outcomes.add(
                        workload, OutcomeText("served at \(addresses)", json: "is served at \(addresses)"))
                case .stopped: continue
                case .waiting:
                    outcomes.add(
                        workload, "is waiting for the certificate for \(addresses); see mesh site list")
                case .failed(let why) where lenient.contains(workload):
                    outcomes.add(workload, "isn't served at \(addresses): \(why)")
                case .failed(let why):
                    outcomes.addFailure(workload, "isn't served at \(addresses): \(why.what)", fix: why.fix)
                }
            }
        }
        let networks = rows.flatMap(\.route.site.from)
        if let unseen = networks.first(where: {
            ($0.address.v4 ?? 0x7F00_0001) >> 24 == 127
        }) {
            UserNotices.send(
                "note: from: \(unseen) matches no clients, because sites don't see IPv6 or "
                    + "loopback addresses\n"
            )
        }
        for (host, why) in report.status?.others.sorted(by: { $0.key < $1.key }) ?? [] {
            UserNotices.send(Table.sanitized("note: \(host) doesn't serve all sites: \(why)") + "\n")
        }
    }
}

extension WorkloadToApply {
    /// Whether the workload comes from a Kubernetes manifest. As in earlier releases, a manifest is applied even if its Ingress
    /// can't be served.
    fileprivate var isFromManifest: Bool { compose?.service.contains("/") == true }
}

/// Hashes site passwords with bcrypt, using the system's libcrypt. Deployment orders carry only these hashes, not the passwords.
enum SitePasswordHashing {
    private typealias Salting =
        @convention(c) (UnsafePointer<CChar>, UInt, UnsafePointer<UInt8>, Int32) -> UnsafePointer<CChar>?
    private typealias Hashing =
        @convention(c) (UnsafePointer<CChar>, UnsafePointer<CChar>) -> UnsafePointer<CChar>?

    /// Converts `USER:PASSWORD` to `USER:HASH`. The salt is derived from the workload and user names, so that reapplying an
    /// unchanged file changes nothing.
    static func hashed(_ entry: String, for workload: WorkloadName) throws -> String {
        let user = entry.prefix { $0 != ":" }
        let password = String(entry.dropFirst(user.count + 1))
        if password.hasPrefix("$2"), password.utf8.count == 60 { return entry }
        guard !["$2a$", "$2b$", "$2y$", "$apr1$", "$5$", "$6$", "{SHA}"].contains(where: password.hasPrefix)
        else {
            throw CommandError(
                "the password of \(user) looks like a hash but is not a complete bcrypt hash",
                fix: "use the plain password or the output of htpasswd -nB; compose needs $$ for each $")
        }
        let seed = Array(SHA256.hash(Array("\(workload) \(user)".utf8)).prefix(16))
        guard let library = dlopen("libcrypt.so.1", RTLD_NOW), let salting = dlsym(library, "crypt_gensalt"),
            let hashing = dlsym(library, "crypt"),
            let salt = unsafeBitCast(salting, to: Salting.self)("$2b$", 10, seed, 16),
            let hash = unsafeBitCast(hashing, to: Hashing.self)(password, salt).map({ String(cString: $0) }),
            hash.hasPrefix("$2b$")
        else {
            throw CommandError(
                "this host's libcrypt does not support bcrypt", fix: "use the output of caddy hash-password")
        }
        return "\(user):\(hash)"
    }
}
