// Versions of callees: their shares of the flows, and names that mean one version alone (`web.v--2.mesh`).
//
// Theory of operation
//
//   Such a name exists while an instance that announces itself, or has a session, is of that version. It has an address
//   of its own, and listeners for what those instances allow. Whoever may call `web` may call it, and nobody else.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    struct VersionAddress {
        var address: UInt32
        var listeners: Set<ServicePort> = []
    }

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

    /// Versions that flows may have to go to: an instance of each gets a session, however many others have one.
    private func wantedVersions(of name: WorkloadName) -> [VersionPrefix] {
        let shares = splits[name].map { shares in
            zip(shares.versions, shares.weights).filter { $0.1 > 0 }.map(\.0)
        }
        return (shares ?? []) + (callees[name]?.routes.versions.keys.sorted() ?? [])
    }

    /// Among the instances beyond the session limit: the first of each wanted version that no other instance has.
    func indispensable(_ others: ArraySlice<InstanceID>, of name: WorkloadName, besides dialled: [InstanceID])
        -> [InstanceID]
    {
        guard !others.isEmpty, let callee = callees[name] else { return [] }
        func version(_ id: InstanceID) -> VersionPrefix? {
            callee.providers[id].map { VersionPrefix(stated: $0.certificate.workloadVersion) }
        }
        let there =
            callee.sessions.compactMap { links[$0]?.route.version } + dialled.compactMap(version)
            + callee.providers.filter { $0.value.link != nil }.keys.compactMap(version)
        return wantedVersions(of: name).filter { wanted in !there.contains(where: wanted.covers) }
            .compactMap { wanted in others.first { version($0).map(wanted.covers) ?? false } }
    }

    // MARK: Names

    /// Whether any instance runs this version now.
    func isRun(_ version: VersionPrefix, of name: WorkloadName) -> Bool {
        guard let callee = callees[name] else { return false }
        return callee.sessions.contains { has(version, $0) }
            || callee.providers.values.contains {
                version.covers(VersionPrefix(stated: $0.certificate.workloadVersion))
            }
    }

    /// The version's address, given now where it had none; nil where nobody has the version, or there are too many names.
    mutating func address(of version: VersionPrefix, of name: WorkloadName) -> UInt32? {
        guard let callee = callees[name], isRun(version, of: name) else { return nil }
        if let known = callee.routes.versions[version] { return known.address }
        guard callee.routes.versions.count < Limits.versionNamesMaximum,
            let (address, isNew) = addresses?.assign(name, version: version)
        else { return nil }
        if isNew { persistAddresses() }
        callees[name]?.routes.versions[version] = VersionAddress(address: address)
        refreshListeners(of: name)
        connect(name)
        return address
    }

    func addresses(of version: VersionAddress) -> [IPAddress] {
        let v4 = IPAddress(v4: version.address)
        guard hasIPv6, let addresses else { return [v4] }
        return [v4, VirtualAddresses.v6(of: version.address, domain: addresses.domain)]
    }

    /// As `refreshListeners` does it for the callee's own address.
    mutating func refreshVersionListeners(of name: WorkloadName) {
        guard let callee = callees[name] else { return }
        for (version, known) in callee.routes.versions.sorted(by: { $0.key < $1.key }) {
            let said = ports(of: name, version: version).filter { $0.verdict == .allow }
            let wanted = isStopping ? [] : Set(said.map(\.port).filter(callee.interest.covers))
            for address in addresses(of: known) {
                for port in known.listeners.subtracting(wanted).sorted() {
                    effects.append(.unlisten(address, port))
                }
                for port in wanted.subtracting(known.listeners).sorted() {
                    effects.append(.listen(address, port))
                }
            }
            callees[name]?.routes.versions[version]?.listeners = wanted
        }
    }

    /// Listeners of versions, as they are now.
    func versionListeners(of callee: Callee) -> [(address: IPAddress, port: ServicePort)] {
        callee.routes.versions.sorted { $0.key < $1.key }.flatMap { _, known in
            addresses(of: known).flatMap { address in known.listeners.sorted().map { (address, $0) } }
        }
    }
}

extension Limits {
    /// Names of versions of one callee that a workload may have asked for.
    package static let versionNamesMaximum = 32
}
