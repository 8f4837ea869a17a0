import Identity
import Placement
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

/// Detects problems with guest tokens, which let containers join the domain: a token expires soon, or containers can no longer
/// start with it.
struct GuestTokenAlertDetector {
    private var found: [AlertCondition] = []
    private var nextLook = MonotonicTime(nanoseconds: 0)
    /// The IDs of the tokens that had a problem at the previous check.
    private var suspects: Set<[UInt8]> = []

    private static let interval: MonotonicTime.Duration = .seconds(5)

    mutating func detectGuestTokenAlerts(
        onHost host: String, _ paths: MeshPaths, at now: MonotonicTime, bundle: () -> TrustBundle?
    )
        -> [AlertCondition]
    {
        guard now >= nextLook else { return found }
        nextLook = now + Self.interval
        guard
            let bytes = FileBytes.read(
                paths.sharedGuestTokensFile, limit: Limits.guestTokenStoreBytesMaximum),
            let store = try? GuestTokenStore(canonical: bytes), let bundle = bundle(),
            bundle.id == store.domain,
            let hosts = FileBytes.read(paths.knownHostsFile).flatMap({ try? KnownHosts(canonical: $0) })?
                .hosts
        else {
            found = []
            return found
        }
        // Wait longer with many tokens, so that checking thousands of them doesn't keep mesh-runner busy.
        nextLook = now + max(Self.interval, .milliseconds(100) * UInt64(store.tokens.count))
        let policies: [SignedPolicy] = paths.policyFiles.compactMap {
            FileBytes.read($0, limit: Limits.policyBytesMaximum).flatMap { try? SignedPolicy(canonical: $0) }
        }
        var review = GuestTokenDiagnoser(
            bundle, hosts: Array(hosts.values), revoked: policies.revokedKeyIDs, at: .current())
        let problems = store.tokens.compactMap { token in
            review.mostUrgentProblem(of: token).map { (token, $0) }
        }
        // If none of a token's addresses leads to a host any more, report that only at the second failed check in a row. A host
        // that has just joined or started doesn't know all addresses yet.
        found = problems.filter { $0.1 != .addressesGone || suspects.contains($0.0.terms.id) }.map {
            token, problem in
            AlertCondition(
                .guestToken, token.shortID, on: host, "the token " + token.problemDescription(problem))
        }
        suspects = Set(problems.map(\.0.terms.id))
        return found
    }
}
