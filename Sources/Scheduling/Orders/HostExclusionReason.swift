// The reasons why a machine no longer acts as a host of its domain. It then runs nothing and retains its data until it joins again.

import Identity
import Workloads

package enum HostExclusionReason: Hashable, Sendable {
    /// `mesh hosts remove` has revoked the host's keys.
    case removed
    /// Another machine has taken this host's place, by restoring the host's backup.
    case replaced
    /// The machine runs from a cloned disk of a host that was already running. `file` is the marker file that records the detection.
    case clone(file: String)

    /// Returns `.removed` if the domain no longer trusts `issuer`, this host's intermediate certificate authority. Otherwise
    /// returns nil.
    package init?(of issuer: Certificate, _ trust: DeploymentOrderVerifier) {
        let key = issuer.signingKey.keyID
        let roster = trust.bundle.roster
        let isManager = roster.managers.contains { $0.hostKeyID == key }
        // If a host's root certificate was removed, exclude the host only if it has no other root. An attacker with a manager's
        // key may have added the removed root in the name of a legitimate host, which must not be excluded for that.
        let hasRoot = isManager || roster.standbys.contains { $0.hostKeyID == key }
        let hasLostRoot = !hasRoot && roster.removals.contains { $0.hostKeyID == key }
        // Exclude a host if the root that signed its intermediate certificate was removed. A manager host is exempt, because it
        // can sign that certificate again with its own root key.
        let isCutOff = !isManager && trust.bundle.isVoidedByRootRemoval(issuer)
        guard trust.revoked.contains(key) || hasLostRoot || isCutOff else { return nil }
        self = .removed
    }

    /// Like `init(of:_:)`, but also detects that this machine runs from a clone of another host's disk. The machine counts as a
    /// clone while `cloned`, the content of `MeshPaths.cloneFile`, equals the key ID of `issuer`.
    package init?(
        of issuer: Certificate, _ trust: DeploymentOrderVerifier, cloned: [UInt8]?, _ paths: MeshPaths
    ) {
        let clone: HostExclusionReason? =
            cloned == issuer.signingKey.keyID ? .clone(file: paths.cloneFile) : nil
        guard let reason = HostExclusionReason(of: issuer, trust) ?? clone else { return nil }
        self = reason
    }

    package var problemDescription: String {
        switch self {
        case .removed: "this host was removed from its domain, so it runs no workloads; its data is preserved"
        case .replaced: "this host was replaced by another machine that was restored from its backup"
        case .clone:
            "this machine's disk is a clone of a running host's, so it runs no workloads;"
                + " its data is preserved"
        }
    }

    package var fix: String {
        switch self {
        case .removed: "to add it again, run mesh invite on a manager, then mesh join --leave TOKEN here"
        case .replaced:
            "shut down this machine, or add it as a new host: run mesh invite on the other machine, then"
                + " mesh join --leave here"
        case .clone(let file):
            "\(HostExclusionReason.replaced.fix); if the other machine is permanently lost, delete \(file), and"
                + " run mesh hosts uncordon with this host's name"
        }
    }
}

extension MeshPaths {
    /// The marker file that identifies this machine as a clone of another host. The file contains that host's key ID.
    package var cloneFile: String { state + "/clone" }
}
