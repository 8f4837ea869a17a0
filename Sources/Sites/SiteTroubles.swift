// The certificates of sites that end soon, in a file from which the runner takes them for alerts.

import HostClient
import HostSupport
import Placement
import Primitives
import SystemIO
import Workloads

enum SiteTroubles {
    /// A failed write is retried at the next check.
    static func note(_ plan: SitePlan, _ store: SiteStore, _ paths: MeshPaths) {
        let names = plan.isWanted ? plan.byName.keys.sorted() : []
        let troubles = names.compactMap { trouble(of: $0, plan, store, at: WallClock.now()) }
        let bytes = CBOR.array(troubles.map(\.item)).encoded()
        guard FileBytes.read(paths.siteTroublesFile, limit: bytes.count) != bytes else { return }
        try? KeyFiles.makeDirectory(paths.alertsDirectory)
        try? KeyFiles.replace(paths.siteTroublesFile, bytes)
    }

    private static func trouble(of name: String, _ plan: SitePlan, _ store: SiteStore, at now: Int)
        -> Trouble?
    {
        var (end, warning, advice) = (0, SiteReport.warningSeconds, "replace its files, and apply again")
        switch plan.issuer(of: name) {
        case .none, .own: return nil
        case .files:
            let text = plan.byName[name]?.lazy.compactMap { $0.site.contents["certificate"] }.first
            guard let facts = text.flatMap({ CertificateFacts(pem: $0) }) else { return nil }
            end = facts.end
        case .acme:
            guard let order = CertificateOrder(plan.subject(of: name), in: plan),
                let held = store[.certificate, order.name]
            else { return nil }
            // Half of the time for its renewal has passed by then, also for a certificate that lasts a few days.
            end = held.end
            warning = min(warning, (held.end - held.begin) / 6)
            advice = "it wasn't renewed in time"
        }
        guard end - now < warning else { return nil }
        return Trouble(
            .certificate, "site \(name)", on: "", "it ends at \(WallClock.rfc3339(end)); \(advice)")
    }
}
