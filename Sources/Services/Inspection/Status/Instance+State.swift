import HostClient
import HostSupport
import Primitives
import SystemIO

extension Instance {
    /// The instance's state for display. Normally `ready`, `starting` or `draining`. The state is `waits` if the instance's
    /// Redis-compatible store is unavailable, and `silent` or `broken` if its sidecar gave no report.
    var state: String {
        switch status {
        case .success(let report):
            isDraining ? "draining" : report["ready"].bool != true ? "starting" : isReady ? "ready" : "waits"
        case .failure(.silent): "silent"
        case .failure: "broken"
        }
    }

    /// A summary of the instance's policy: its mode, its rule count and any abnormal conditions. Nil if the instance neither has
    /// nor requires a policy.
    var policyState: String? {
        let policy = report["policy"]
        guard let mode = policy["mode"].text else {
            return policy["behind"].bool == true
                ? "closed: the policy required by its certificate is missing" : nil
        }
        var parts = [mode, "\(policy["rules"].integer ?? 0) rules"]
        if policy["conflict"].bool == true {
            parts.append("two policies have this epoch: the stricter verdict applies")
        }
        if policy["behind"].bool == true {
            parts.append("closed: a newer policy required by its certificate is missing")
        }
        if policy["revoked"].bool == true { parts.append("its own certificate is revoked") }
        if policy["freshness"].bool == true {
            let left = policy["fresh_for_ms"].integer ?? 0
            parts.append(left > 0 ? "fresh for \(left / 1000) s" : "closed: no fresh beacon")
        }
        return parts.joined(separator: ", ")
    }

    /// The seconds until the certificate expires, which are negative after expiry.
    package var certificateSecondsLeft: Int? {
        report["certificate"]["not_after"].text.flatMap(WallTime.seconds(rfc3339:))
            .map { $0 - WallTime.currentSeconds() }
    }

    var certificateState: String {
        guard let left = certificateSecondsLeft else { return "-" }
        return left > 0 ? HumanReadable.duration(seconds: left) : "expired"
    }

    var asJSON: JSON {
        switch status {
        case .success(let report): report
        case .failure(let failure):
            .object([
                "workload": .text(workload), "instance": .text(shortID), "ready": .bool(false),
                "error": .text(failure.description),
            ])
        }
    }
}
