// Whether this machine is still a host of its domain, for the commands that would otherwise show a domain without problems.

import HostSupport
import Identity
import Orders
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

package enum HostMembership {
    package static func dismissal(_ paths: MeshPaths) -> HostDismissal? {
        guard let files = try? TrustFiles(paths), let issuer = files.issuer else { return nil }
        if OriginalHost.restoration(in: paths.replacedFile, of: issuer.signingKey) != nil { return .replaced }
        let trust = OrderTrust(bundle: files.bundle, revoked: HeldPolicy.revokedKeyIDs(paths))
        let cloned = FileBytes.read(paths.cloneFile, limit: 16, followsLink: false)
        return HostDismissal(of: issuer, trust, cloned: cloned, paths)
    }

    /// The reason for which this host runs nothing, and its remedy; nil where there is none.
    package static func problem(_ paths: MeshPaths) -> Finding? {
        if let dismissal = dismissal(paths) { return .bad("host", dismissal.what, fix: dismissal.fix) }
        guard let files = try? TrustFiles(paths), let issuer = invalidIssuer(files) else { return nil }
        let fault: String =
            issuer.notAfter <= KeyFiles.now()
            ? "expired at \(issuer.notAfter.rfc3339)" : "is not valid until \(issuer.notBefore.rfc3339)"
        return .bad(
            "host", "this host's certificate \(fault), so nothing starts here",
            fix: "if the clock is right, renew it: mesh invite on a manager, and mesh join TOKEN here")
    }

    /// This host's certificate, if it isn't valid by this clock and a join token renews it. A manager renews its own, and a root
    /// that is kept offline does it by `mesh trust sign`.
    package static func invalidIssuer(_ files: TrustFiles) -> Certificate? {
        guard let issuer = files.issuer, case let now = KeyFiles.now(),
            issuer.notAfter <= now || now + Limits.peerClockSkew < issuer.notBefore, files.bundle.isLocal,
            !files.hasRootKey,
            !files.bundle.roster.managers.contains(where: { $0.hostKeyID == issuer.signingKey.keyID })
        else { return nil }
        return issuer
    }

    /// Lines about hosts that have been away for so long that their certificates may have expired. Pure.
    package static func absences(_ hosts: [KnownHost], at now: WallTime) -> [String] {
        // A host that is connected is renewed at half of its certificate's life.
        hosts.filter { !$0.isHere && $0.lastSeen + Limits.issuerLifetime / 2 <= now }.map {
            "the certificate of \($0.name) may have expired while it was offline; "
                + "if it is up but not responding:"
                + " mesh invite on a manager, and mesh join TOKEN on \($0.name)"
        }
    }
}

extension CommandOutput {
    /// Adds a problem as a warning, and fails.
    package func failing(by problem: Finding?) -> CommandOutput {
        guard let problem else { return self }
        return CommandOutput(text: text, exitCode: 1, warning: warning + problem.warning)
    }
}

extension Finding {
    package var warning: String { Table.visible("mesh: \(text); \(fix)") + "\n" }
}
