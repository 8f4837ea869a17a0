// Requests sidecars' reports on their certificates (`GET /identity`), and requests certificate renewals.

import Glibc
import HostClient
import HostSupport
import Primitives
import SystemIO

struct IdentityFailure: Error {
    let text: String
}

struct SidecarCertificateReport {
    let instance: Instance
    let report: Result<JSON, IdentityFailure>

    /// Requests the reports of all instances in parallel.
    static func fetch(_ instances: [Instance]) -> [SidecarCertificateReport] {
        let answers = AdminClient.send(instances.map { ($0.socket, .get("/identity")) })
        return zip(instances, answers).map { instance, answer in
            SidecarCertificateReport(instance: instance, report: parseResponse(answer))
        }
    }

    static func parseResponse(_ answer: Result<SidecarAdminResponse, AdminRequestError>) -> Result<
        JSON, IdentityFailure
    > {
        switch answer {
        case .failure(let failure): return .failure(IdentityFailure(text: failure.description))
        case .success(let answer):
            guard answer.isOK else { return .failure(IdentityFailure(text: "answered: \(answer.text)")) }
            guard let json = answer.json else { return .failure(IdentityFailure(text: "sent invalid JSON")) }
            return .success(json)
        }
    }
}

/// Requests sidecars to renew their certificates immediately.
enum SidecarCertificateRenewal {
    /// The time that a sidecar and its issuer get for a renewal, in milliseconds.
    static let timeout = 5_000

    /// Requests a renewal from each instance, and waits for it. Returns each instance's new report or failure, in the order of
    /// `instances`.
    static func renewAndWait(_ instances: [Instance]) -> [Result<JSON, IdentityFailure>] {
        let orders = AdminClient.send(instances.map { ($0.socket, .post("/renew")) }).map(
            SidecarCertificateReport.parseResponse)
        var results: [Result<JSON, IdentityFailure>?] = orders.map { order in
            if case .failure(let failure) = order { .failure(failure) } else { nil }
        }
        let deadline = MonotonicTime.millisecondsExcludingSuspend() + timeout
        while true {
            let open = results.indices.filter { results[$0] == nil }
            if open.isEmpty { break }
            let reports = SidecarCertificateReport.fetch(open.map { instances[$0] })
            for (index, report) in zip(open, reports) {
                guard let before = try? orders[index].get() else { continue }
                results[index] = renewalResultIfFinished(currentReport: report.report, earlierReport: before)
            }
            guard MonotonicTime.millisecondsExcludingSuspend() < deadline else { break }
            usleep(5_000)
        }
        return results.map { $0 ?? .failure(IdentityFailure(text: "has no new certificate after 5 s")) }
    }

    /// Returns the result of a renewal by comparing the current report with the earlier one, or nil while the renewal is pending.
    private static func renewalResultIfFinished(
        currentReport report: Result<JSON, IdentityFailure>, earlierReport before: JSON
    ) -> Result<JSON, IdentityFailure>? {
        guard case .success(let now) = report else { return report }
        if now["serial"] != before["serial"] { return report }
        guard now["renewal_failures"] != before["renewal_failures"] else { return nil }
        return .failure(
            IdentityFailure(text: "was not renewed: \(now["renewal_problem"].text ?? "the issuer refused")"))
    }
}
