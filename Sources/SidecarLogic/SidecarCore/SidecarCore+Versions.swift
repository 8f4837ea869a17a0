// Versions of callees: their shares of the flows, and names that mean one version alone (`web.v--2.mesh`).
//
// Such a name exists while an instance that announces itself, or has a session, is of that version. It is a subset (+Subsets).

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    // MARK: Shares

    /// A policy has come into force.
    mutating func adoptSplits() {
        let stated = exchange?.store.leading?.document.splits ?? []
        let before = splits
        splits = Dictionary(stated.map { ($0.workload, VersionShares($0)) }) { first, _ in first }
        for name in Set(before.keys).union(splits.keys) where before[name]?.since != splits[name]?.since {
            connect(name)
        }
    }

    /// The versions that the policy gives a share of the flows.
    func sharedVersions(of name: WorkloadName) -> [VersionPrefix] {
        splits[name].map { shares in zip(shares.versions, shares.weights).filter { $0.1 > 0 }.map(\.0) } ?? []
    }

    // MARK: Names

    /// The version's address, given now where it had none; nil where nobody has the version, or there are too many names.
    mutating func address(of version: VersionPrefix, of name: WorkloadName) -> UInt32? {
        guard let callee = callees[name], isRun(.version(version), of: name) else { return nil }
        if let known = callee.routes.subsets[.version(version)] { return known.address }
        guard callee.routes.subsets.keys.count(where: \.isVersion) < Limits.versionNamesMaximum,
            let (address, isNew) = addresses?.assign(name, version: version)
        else { return nil }
        if isNew { persistAddresses() }
        callees[name]?.routes.subsets[.version(version)] = SubsetRoute(address: address, isWanted: false)
        want(.version(version), of: name)
        return address
    }
}

extension Limits {
    /// Names of versions of one callee that a workload may have asked for.
    package static let versionNamesMaximum = 32
}
