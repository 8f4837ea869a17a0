import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

/// Implements `mesh check` in a container that joined the domain without being a host (a guest). The checks of scheduling, data
/// and neighbouring hosts don't apply there.
enum GuestChecks {
    static func runAllChecks(issuer: Certificate, _ paths: MeshPaths) -> [CheckFinding] {
        let namespaces: [CheckFinding] = NamespaceChecks.findings(NamespaceProbe.run()).map {
            $0.state == .bad
                ? .note($0.subject, $0.text + " (only a full launch needs this)", fix: $0.fix) : $0
        }
        return [checkGuestCertificate(issuer, paths), checkConnectionToDomain(paths)]
            + RunningInstanceChecks.findings(paths)
            + namespaces
    }

    private static func checkGuestCertificate(_ issuer: Certificate, _ paths: MeshPaths) -> CheckFinding {
        let name: String = "\(issuer.hostName ?? "") in \(issuer.trustDomain)"
        guard StoredPolicyReader.revokedKeyIDs(paths).isDisjoint(with: issuer.revocableKeyIDs) else {
            return .error(
                "guest", "\(name) is revoked, or its token was cancelled",
                fix: "put a new token into its file")
        }
        guard (try? StoredTrustState(paths))?.bundle.isVoidedByRootRemoval(issuer) != true else {
            return .error(
                "guest",
                "the manager that certified \(name) was removed, and no other manager has renewed the certificate",
                fix: "see the launch's standard error")
        }
        guard !CertificateLifetime(of: issuer).isRenewalOverdue(at: .current()) else {
            return .error(
                "guest", "the certificate of \(name) ends at \(issuer.notAfter.rfc3339), and wasn't renewed",
                fix: "see the launch's standard error")
        }
        return .ok("guest", "\(name), valid until \(issuer.notAfter.rfc3339)")
    }

    private static func checkConnectionToDomain(_ paths: MeshPaths) -> CheckFinding {
        let status: NodeStatus? = try? NodeQueryConnection.request(.status, paths) {
            if case .status(let status) = $0 { status } else { nil }
        }
        guard let status else {
            return .note("domain", "not connected, since no node is running", fix: "start a launch")
        }
        return status.neighbours > 0
            ? .ok("domain", "connected to a host")
            : .error("domain", "no host is reachable, or accepts this guest", fix: "see \(paths.nodeLog)")
    }
}
