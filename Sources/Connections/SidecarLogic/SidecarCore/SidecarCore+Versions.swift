// Traffic splits between the versions of a called workload, and DNS names for single versions, such as `web.v--2.mesh`.
//
// Such a name resolves while an instance of that version is announced or connected. See SidecarCore+Subsets.swift.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    // MARK: Traffic splits

    /// Applies the traffic splits of the current policy.
    mutating func applyTrafficSplits() {
        let stated = exchange?.store.highestValidPolicy?.document.splits ?? []
        let before = splits
        splits = Dictionary(stated.map { (PeerName($0.workload), ParsedTrafficSplit($0)) }) { first, _ in
            first
        }
        for name in Set(before.keys).union(splits.keys) where before[name]?.since != splits[name]?.since {
            connectToCalleeInstances(of: name)
        }
    }

    /// Returns the callee's versions that have a nonzero weight in the policy's traffic split.
    func versionsWithTrafficShare(of name: PeerName) -> [VersionPrefix] {
        splits[name].map { shares in zip(shares.versions, shares.weights).filter { $0.1 > 0 }.map(\.0) } ?? []
    }

    // MARK: Names

    /// Returns a version's address, assigning one if needed. Returns nil if no instance runs the version, or if no more addresses
    /// can be assigned.
    mutating func getOrAssignAddress(forVersion version: VersionPrefix, of name: PeerName) -> UInt32? {
        guard let callee = callees[name], hasInstance(in: .version(version), of: name) else { return nil }
        if let known = callee.routes.subsets[.version(version)] { return known.address }
        guard callee.routes.subsets.keys.count(where: \.isVersion) < Limits.versionNamesMaximum,
            let local = name.local,
            let (address, isNew) = addresses?.assignAddress(to: local, version: version)
        else { return nil }
        if isNew { persistVirtualAddressTable() }
        callees[name]?.routes.subsets[.version(version)] = SubsetRoutingState(
            address: address, isWanted: false)
        markSubsetInUseAndConnect(.version(version), of: name)
        return address
    }
}

extension Limits {
    /// The maximum number of version names per callee.
    package static let versionNamesMaximum = 32
}
