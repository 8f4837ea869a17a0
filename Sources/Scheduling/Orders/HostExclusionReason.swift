// The reasons why a machine no longer acts as a host of its domain. It then runs nothing and retains its data until it joins again.

import Identity
import Workloads

package enum HostExclusionReason: Hashable, Sendable {
    /// `mesh hosts remove` has revoked the host's keys.
    case removed
    /// The host's backup was restored on another machine.
    case replaced
    /// The machine runs from a copy of the disk of a host that was already running. `file` records this finding.
    case clone(file: String)

    /// Returns `removed` if the domain no longer trusts this host's issuer (its intermediate certificate authority), and otherwise nil.
    package init?(of issuer: Certificate, _ trust: OrderVerifier) {
        let key = issuer.signingKey.keyID
        let roster = trust.bundle.roster
        let isManager = roster.managers.contains { $0.hostKeyID == key }
        // The removal of a root excludes its host only if the host has no other root. An attacker with a manager's key may have
        // added the removed root in the name of a legitimate host.
        let hasRoot = isManager || roster.standbys.contains { $0.hostKeyID == key }
        let hasLostRoot = !hasRoot && roster.removals.contains { $0.hostKeyID == key }
        // A manager isn't excluded when the root that signed its issuer is removed, because its own root can certify the issuer again.
        let isCutOff = !isManager && trust.bundle.isVoidedByRootRemoval(issuer)
        guard trust.revoked.contains(key) || hasLostRoot || isCutOff else { return nil }
        self = .removed
    }

    /// Like `init(of:_:)`, but also detects a cloned disk. `cloned` is the content of `MeshPaths.cloneFile`. The machine counts
    /// as a clone while that content equals its issuer's key ID.
    package init?(of issuer: Certificate, _ trust: OrderVerifier, cloned: [UInt8]?, _ paths: MeshPaths) {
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
    /// The file with the key ID of the host that this machine was found to be a clone of.
    package var cloneFile: String { state + "/clone" }
}
