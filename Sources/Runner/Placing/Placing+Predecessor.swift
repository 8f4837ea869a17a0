// A machine that has joined under the name of a removed host has neither that host's duty nor its data.

import Identity
import Placement
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

extension Placing {
    func isAboutPredecessor(_ order: PlacementOrder) -> Bool {
        Placing.issuerCertificate(paths).map { order.isAboutPredecessor(of: $0.signingKey.keyID) } ?? false
    }

    /// Keeps a service from beginning with an empty volume here, where its order means the former machine by this name.
    /// The `VolumeGate` does that for an order that names its machine, as those of 0.2.0 don't.
    func obstacle(ofInherited spec: WorkloadSpec) -> String? {
        guard spec.placement.home == host, spec.placement.data.homeMachine == 0,
            let volume = spec.volumes.first(where: { !facts.volumes.contains($0) }),
            let order = order(of: spec.workload), isBeforeJoining(order.issuedAt)
        else { return nil }
        return
            "\(volume) was on an earlier machine of this name (mesh volume restore here, or begin without it:"
            + " mesh rm \(spec.workload), and mesh apply)"
    }

    private func isBeforeJoining(_ time: WallTime) -> Bool {
        if let removal = orders[PlacementOrder.key(ofHost: host)]?.order, isAboutPredecessor(removal),
            time <= removal.issuedAt
        {
            return true
        }
        // The removal may come later than the order, and a new label or duty replaces it.
        let file = FileBytes.read(
            paths.withDomain.knownHostsFile, limit: Limits.hostsFileBytesMaximum, followsLink: false)
        guard let joined = file.flatMap({ try? KnownHosts(canonical: $0) })?.hosts[host]?.firstSeen else {
            return false
        }
        return time + Limits.peerClockSkew < joined
    }
}
