// The list of guests (containers that joined without being hosts) and their workloads, which commands display. A host sends its
// guests to a new neighbour, and after that only reports a guest that arrives, changes or leaves. Connections between workloads
// don't depend on this list, and the list isn't persisted.

import Identity
import Primitives
import SidecarProtocol

extension TopicTable {
    mutating func publishGuestIfChanged(_ link: NeighbourConnectionID, effects: inout [Effect]) {
        guard var guest = guests.links[link]?.guest else { return }
        guest.since = guests.listed[guest.issuerKeyID]?.since ?? guest.since
        guard guests.listed.updateValue(guest, forKey: guest.issuerKeyID) != guest else { return }
        effects += sortedNeighbours.map { .tell($0, .guest(.arrived(guest))) }
    }

    /// Updates the list of workload instances in a guest (a container that joined without being a host), omitting workloads that
    /// the guest may not run. Other nodes are notified only after the guest has reported its `version`.
    mutating func updateGuestInstances(
        _ instances: [KnownGuest.Instance], of link: NeighbourConnectionID, effects: inout [Effect]
    ) {
        guard let guest = guests.links[link]?.guest else { return }
        guests.links[link]?.guest.instances = KnownGuest.Instance.sortedPrefixFittingInNodeMessage(
            instances.filter { instance in guest.names.contains { $0.matches(instance.workload) } })
        if !guest.version.isEmpty { publishGuestIfChanged(link, effects: &effects) }
    }

    /// Works out which instances a joined container runs, from the exit notices (tombstones) that it has left with this host in
    /// advance. Needed for containers that run the mesh build of commit `fbf1f80b`, which sends no instance list.
    mutating func deriveGuestInstancesFromTombstones(of link: NeighbourConnectionID, effects: inout [Effect])
    {
        guard let state = guests.links[link], !state.guest.renewsAnywhere else { return }
        let instances: [KnownGuest.Instance] = state.deposits.values.compactMap { bytes in
            (try? Tombstone(canonical: bytes)).flatMap {
                store?.certificateChain(leafHash: $0.certificateHash)
            }
            .flatMap(KnownGuest.Instance.init)
        }
        updateGuestInstances(instances, of: link, effects: &effects)
    }

    mutating func unlistGuestIfDisconnected(keyID: [UInt8], effects: inout [Effect]) {
        guard !guests.links.values.contains(where: { $0.guest.issuerKeyID == keyID }),
            guests.listed.removeValue(forKey: keyID) != nil
        else { return }
        guests.stranded[keyID] = nil
        effects += sortedNeighbours.map { .tell($0, .guest(.left(issuerKeyID: keyID))) }
    }

    func sendOwnGuests(to neighbour: NeighbourConnectionID, effects: inout [Effect]) {
        effects += guests.listed.values.map { .tell(neighbour, .guest(.arrived($0))) }
    }

    mutating func handleNeighbourGuestChange(_ message: GuestMessage, from neighbour: NeighbourConnectionID) {
        switch message {
        // Let a neighbouring host list up to twice the maximum number of joined containers, because a host at the maximum also
        // lists containers that have just left.
        case .arrived(var guest) where neighbours[neighbour]?.guests.count ?? 0 < 2 * capacity.guests:
            guest.host = neighbours[neighbour]?.host ?? ""
            neighbours[neighbour]?.guests[guest.issuerKeyID] = guest
        case .left(let keyID):
            neighbours[neighbour]?.guests[keyID] = nil
            guests.stranded[keyID] = nil
        default: break
        }
    }

    /// The containers that have joined through this host or its neighbours, without being hosts. A container that is switching
    /// hosts is listed at its new host.
    package var knownGuests: [KnownGuest] {
        var all: [[UInt8]: KnownGuest] = guests.listed
        for neighbour in neighbours.values { all.merge(neighbour.guests) { $0.since < $1.since ? $1 : $0 } }
        return Array(all.values)
    }

    func guestListPage(afterKeyID keyID: [UInt8], at now: Now) -> GuestMessage {
        var room: Int = Limits.nodeFrameBytesMaximum / 2
        let connected: [KnownGuest] = knownGuests
        let connectedIDs: Set<[UInt8]> = Set(connected.map(\.issuerKeyID))
        let stranded: [KnownGuest] = guests.stranded.compactMap {
            now.monotonic < $0.value.until && !connectedIDs.contains($0.key) ? $0.value.guest : nil
        }
        let page: [KnownGuest] = (connected + stranded).filter {
            keyID.lexicographicallyPrecedes($0.issuerKeyID)
        }
        .sorted { $0.issuerKeyID.lexicographicallyPrecedes($1.issuerKeyID) }
        .prefix {
            room -= NodeMessage.guest(.arrived($0)).encoded().count
            return room >= 0
        }
        let unlisted: [KnownHost] = knownHostsWithPresence(at: now).filter {
            $0.acceptsGuests && !$0.isOwn && (isGuest || linkedHosts[$0.name] == nil)
        }
        return .page(page, unlistedHosts: unlisted.map(\.name))
    }
}

extension KnownGuest.Instance {
    init?(of chain: AnnouncementStore.VerifiedCertificateChain) {
        guard let workload = chain.verified.identity.workload else { return nil }
        self.init(workload, id: chain.verified.instance)
    }
}
