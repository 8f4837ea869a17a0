// Flows restricted to a subset of a callee's instances: those of one version, a single instance, or those on the local host.
//
// Theory of operation
//
//   Each version and each instance has its own virtual address, with listeners for the ports that the subset's instances allow.
//   These addresses have the same access rules as the workload's address. A subset in use gets a session even beyond the session
//   limit.
//
//   An instance's address stands for its label (its name within the workload), and never routes to an instance with another
//   label. Flows to the address wait while the instance is replaced (SidecarCore+Leaving.swift), and are refused after a stop or
//   a crash.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    enum InstanceSubset: Hashable, Comparable {
        case version(VersionPrefix)
        case instance(InstanceAddressHashInput)
        case ownHost

        var isVersion: Bool { if case .version = self { true } else { false } }
        var isInstance: Bool { if case .instance = self { true } else { false } }
    }

    struct SubsetRoutingState {
        /// The subset's virtual address. Nil for `.ownHost`, whose flows arrive through a published port.
        var address: UInt32?
        /// Whether the subset is in use, for example because the workload's program has looked up its name or connected to its address.
        var isWanted: Bool
        var listeners: Set<ServicePort> = []
        /// The ports on which new connections wait while one of these instances is being replaced. See `CalleeState.awaited`.
        var awaited: Set<ServicePort> = []
    }

    // MARK: Subset membership

    /// Returns the subset that an address represents, or nil for a whole workload's address.
    func instanceSubset(forAddress address: UInt32) -> InstanceSubset? {
        addresses?.instanceTag(at: address).map { .instance($0) }
            ?? addresses?.version(at: address).map { .version($0) }
    }

    func subsetContains(_ subset: InstanceSubset?, session id: LinkID) -> Bool {
        switch subset {
        case nil: true
        case .version(let version)?: links[id]?.route.version.map(version.isPrefix) ?? false
        case .instance(let tag)?: links[id]?.route.statement?.tag == tag
        case .ownHost?: locality(of: id) == .host
        }
    }

    private func subsetContains(_ subset: InstanceSubset, announcedInstance provider: DiscoveredInstance)
        -> Bool
    {
        switch subset {
        case .version(let version):
            version.isPrefix(of: VersionPrefix(stated: provider.certificate.workloadVersion))
        case .instance(let tag): provider.announcement.tag == tag
        case .ownHost: provider.certificate.issuerKeyID == credential?.certificate.issuerKeyID
        }
    }

    /// Returns the sessions with the callee's instances in `subset`, or with all its instances if `subset` is nil. If `subset`
    /// names a single instance and several sessions match, they are sorted by instance ID.
    func calleeSessionIDs(of name: PeerName, in subset: InstanceSubset?) -> [LinkID] {
        let all: [LinkID] = callees[name]?.sessions ?? []
        guard let subset else { return all }
        let members: [LinkID] = all.filter { subsetContains(subset, session: $0) }
        guard subset.isInstance, members.count > 1 else { return members }
        func instanceIDBytes(_ link: LinkID) -> [UInt8] {
            links[link]?.session?.certificate.instance?.bytes ?? []
        }
        return members.sorted { instanceIDBytes($0).lexicographicallyPrecedes(instanceIDBytes($1)) }
    }

    /// Whether any instance in the subset is announced or connected.
    func hasInstance(in subset: InstanceSubset, of name: PeerName) -> Bool {
        guard let callee = callees[name] else { return false }
        return callee.sessions.contains { subsetContains(subset, session: $0) }
            || callee.providers.values.contains { subsetContains(subset, announcedInstance: $0) }
    }

    /// Returns the extra instances to connect to, beyond the session limit. Each subset of the callee's instances that is in use,
    /// such as one version, needs a session.
    func instancesNeededForSubsets(
        among others: ArraySlice<InstanceID>, of name: PeerName, alreadyDialled dialled: [InstanceID]
    )
        -> [InstanceID]
    {
        guard !others.isEmpty, let callee = callees[name] else { return [] }
        let wanted: [InstanceSubset] =
            versionsWithTrafficShare(of: name).map { .version($0) }
            + callee.routes.subsets.filter { $0.value.isWanted || !$0.value.awaited.isEmpty }.keys.sorted()
        var coming: [InstanceID] = dialled + callee.providers.filter { $0.value.link != nil }.keys
        let known: Int = coming.count
        for subset in wanted {
            func isMember(_ id: InstanceID) -> Bool {
                callee.providers[id].map { subsetContains(subset, announcedInstance: $0) } ?? false
            }
            guard
                !callee.sessions.contains(where: {
                    subsetContains(subset, session: $0)
                        && (subset.isVersion || !instanceAllowsNoPorts(onSession: $0))
                }),
                !coming.contains(where: isMember), let first = others.first(where: isMember)
            else { continue }
            coming.append(first)
        }
        return Array(coming[known...])
    }

    /// Records that `subset`, such as one version of the callee, is now in use. The first time, also updates the listening
    /// sockets for the callee and connects to its instances.
    mutating func markSubsetInUseAndConnect(_ subset: InstanceSubset, of name: PeerName) {
        guard callees[name]?.routes.subsets[subset]?.isWanted == false else { return }
        callees[name]?.routes.subsets[subset]?.isWanted = true
        refreshListeners(of: name)
        connectToCalleeInstances(of: name)
    }

    // MARK: Listeners

    /// Opens and closes listening sockets at the address of each subset of the callee's instances, such as one version. The
    /// sockets follow the ports that the subset's instances allow.
    mutating func syncSubsetListenersWithVerdicts(of name: PeerName) {
        guard let callee = callees[name], !callee.routes.subsets.isEmpty else { return }
        for (subset, route) in callee.routes.subsets.sorted(by: { $0.key < $1.key }) {
            guard let address = route.address else { continue }
            let reported = mostPermissivePortVerdicts(of: name, in: subset).filter { $0.verdict == .allow }
            var wanted = Set(reported.map(\.port).filter(callee.interest.includesPort)).union(route.awaited)
            if isStopping || !route.isWanted && wanted.count > Limits.eagerListenersMaximum { wanted = [] }
            openAndCloseListeners(at: address, from: route.listeners, to: wanted)
            callees[name]?.routes.subsets[subset]?.listeners = wanted
        }
    }

    /// The listeners of a callee and of its subsets, by their IPv4 addresses.
    func listeners(of callee: CalleeState) -> [(address: UInt32, ports: Set<ServicePort>)] {
        [(callee.address, callee.listeners)]
            + callee.routes.subsets.sorted { $0.key < $1.key }.compactMap { _, route in
                route.address.map { ($0, route.listeners) }
            }
    }
}

extension Limits {
    /// The maximum number of ports to listen on at the address of one instance or version, before the program has used that
    /// address. Listening starts early because programs may learn instance addresses from peers instead of DNS.
    static let eagerListenersMaximum = 16
}
