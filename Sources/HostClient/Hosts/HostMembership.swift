// Whether this machine is still a host of its domain, for the commands that would otherwise show a domain without problems.

import HostSupport
import Identity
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
        dismissal(paths).map { .bad("host", $0.what, fix: $0.fix) }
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
