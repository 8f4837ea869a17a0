// Writes unserved sites and expiring certificates to a file, from which the runner raises alerts.

import AgentLogic
import HostClient
import HostSupport
import Placement
import Primitives
import SystemIO
import Workloads

enum SiteAlerts {
    static func writeAlertsFile(
        _ plan: SiteServingPlan, _ store: SiteCredentialStore, _ status: SiteStatus, _ paths: MeshPaths
    ) {
        let names = plan.isWanted ? plan.byName.keys.sorted() : []
        var troubles = names.compactMap {
            certificateAlert(of: $0, plan, store, at: WallTime.currentSeconds())
        }
        if plan.isWanted, status.problem ?? status.signingProblem != nil {
            troubles.append(AlertCondition(.site, on: "", "run mesh check on that host for details"))
        }
        for route in plan.routes where plan.isWanted && status.refused[route.id] != nil {
            troubles.append(
                AlertCondition(
                    .site, route.site.names[0], on: "",
                    "Caddy rejected the site; run mesh site list for details")
            )
        }
        StoredAlerts.writeAlertConditions(troubles, to: paths.siteTroublesFile, paths)
    }

    private static func certificateAlert(
        of name: String, _ plan: SiteServingPlan, _ store: SiteCredentialStore, at now: Int
    )
        -> AlertCondition?
    {
        var (end, warning, advice) = (
            0, SiteStatusReport.warningSeconds, "replace its files, and apply again"
        )
        switch plan.certificateSource(forHostName: name) {
        case .none, .own: return nil
        case .files:
            let text = plan.byName[name]?.lazy.compactMap { $0.site.contents["certificate"] }.first
            guard let facts = text.flatMap({ X509Summary(pem: $0) }) else { return nil }
            end = facts.end
        case .acme:
            guard let order = ACMECertificateOrder(plan.certificateName(covering: name), in: plan) else {
                return nil
            }
            guard let held = store[.certificate, order.name] else {
                return order.lastFailedAttempt(in: store).map { _ in
                    AlertCondition(
                        .site, name, on: "", "run mesh site list for the certificate authority's response")
                }
            }
            // Warn only in the last sixth of the certificate's lifetime, when half of the time for renewal has passed. A limit
            // relative to the lifetime also suits short-lived certificates.
            end = held.end
            warning = min(warning, (held.end - held.begin) / 6)
            advice = "it wasn't renewed in time"
        }
        guard end - now < warning else { return nil }
        return AlertCondition(
            .certificate, "site \(name)", on: "", "it expires at \(WallTime.rfc3339(seconds: end)); \(advice)"
        )
    }
}
