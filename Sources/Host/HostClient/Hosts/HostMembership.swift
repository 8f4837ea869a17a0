// Checks whether this machine is still a host of its domain. Without this check, commands on an excluded host would report a
// healthy domain.

import HostSupport
import Identity
import Orders
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

package enum HostMembership {
    package static func exclusionReason(_ paths: MeshPaths) -> HostExclusionReason? {
        guard let files = try? StoredTrustState(paths), let issuer = files.issuer else { return nil }
        if BackupSourceHostProbe.readHostRestorationRecord(
            from: paths.replacedFile, issuer: issuer.signingKey) != nil
        {
            return .replaced
        }
        let trust = DeploymentOrderVerifier(
            bundle: files.bundle, revoked: StoredPolicyReader.revokedKeyIDs(paths))
        let cloned = FileBytes.read(paths.cloneFile, limit: 16, followsLink: false)
        return HostExclusionReason(of: issuer, trust, cloned: cloned, paths)
    }

    /// Returns a finding if this host is excluded from the domain, or if its certificate is invalid and must be renewed with a
    /// join token. Otherwise returns nil.
    package static func exclusionOrExpiryFinding(_ paths: MeshPaths) -> CheckFinding? {
        if let dismissal = exclusionReason(paths) {
            return .error("host", dismissal.problemDescription, fix: dismissal.fix)
        }
        guard let files = try? StoredTrustState(paths), let issuer = issuerCertificateNeedingRenewal(files)
        else { return nil }
        let fault: String =
            issuer.notAfter <= KeyFiles.nowInWholeSeconds()
            ? "expired at \(issuer.notAfter.rfc3339)" : "is not valid until \(issuer.notBefore.rfc3339)"
        return .error(
            "host", "this host's certificate \(fault), so nothing starts here",
            fix: "if the clock is right, renew it: mesh invite on a manager, and mesh join TOKEN here")
    }

    /// Returns the certificate of this host's certificate authority if it isn't valid now and must be renewed with a join token.
    /// Returns nil on a manager host, which renews the certificate itself. Also returns nil if the domain's root key is kept
    /// offline, because `mesh trust sign` is used then.
    package static func issuerCertificateNeedingRenewal(_ files: StoredTrustState) -> Certificate? {
        guard let issuer = files.issuer, case let now = KeyFiles.nowInWholeSeconds(),
            issuer.notAfter <= now || now + Limits.peerClockSkew < issuer.notBefore, files.bundle.isLocal,
            !files.hasRootKey,
            !files.bundle.roster.managers.contains(where: { $0.hostKeyID == issuer.signingKey.keyID })
        else { return nil }
        return issuer
    }

    /// Returns warnings about hosts that have been offline for so long that their certificates may have expired. Does no I/O.
    package static func certificateExpiryWarnings(forHosts hosts: [KnownHost], at now: WallTime) -> [String] {
        // Warn once a host has been offline for half the certificate lifetime. Certificates are renewed at that age, so the host
        // may have gone offline with only half of the lifetime left.
        hosts.filter { !$0.isHere && $0.lastSeen + Limits.issuerLifetime / 2 <= now }.map {
            "the certificate of \($0.name) may have expired while it was offline; "
                + "if it is up but not responding:"
                + " mesh invite on a manager, and mesh join TOKEN on \($0.name)"
        }
    }
}

extension CommandOutput {
    /// Returns this output with `problem` appended as a warning and exit code 1, or unchanged if `problem` is nil.
    package func addingFailure(_ problem: CheckFinding?) -> CommandOutput {
        guard let problem else { return self }
        return CommandOutput(text: text, exitCode: 1, warning: warning + problem.warning)
    }
}

extension CheckFinding {
    package var warning: String { Table.sanitized("mesh: \(text); \(fix)") + "\n" }
}
