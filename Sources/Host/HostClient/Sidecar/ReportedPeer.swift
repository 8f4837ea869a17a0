// Reads the name of a peer from a sidecar's JSON: an end of a flow record, or an entry of a list of peers.

import HostSupport
import Identity

extension JSON {
    /// The workload that the members `identity` and `pool` name, or nil if they name no workload.
    ///
    /// The SPIFFE ID alone doesn't tell a workload of another pool from its local namesake, so read a peer's name only from here.
    package var peerName: PeerName? {
        guard let identity = self["identity"].text,
            let workload = (try? SPIFFEIdentity(parsing: identity))?.workload
        else { return nil }
        guard let pool = self["pool"].text else { return PeerName(workload) }
        return PoolName(parsing: pool).map { PeerName(workload, in: $0) }
    }

    /// The peer's name, or else the identity as it is reported. Nil for an end outside the mesh.
    package var peerNameText: String? {
        peerName?.description ?? self["identity"].text.flatMap { $0.isEmpty ? nil : $0 }
    }

    /// The SPIFFE ID of a local peer. For a peer of another pool, the three-part name, since that pool chooses its trust domain.
    package var peerIdentityText: String? { self["pool"] == .null ? self["identity"].text : peerNameText }
}
