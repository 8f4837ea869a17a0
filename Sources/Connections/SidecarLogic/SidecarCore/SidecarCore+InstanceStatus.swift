// The status of a callee's instances, for `mesh ping`, `mesh status` and the metrics.

import Identity
import Primitives
import SidecarProtocol

extension SidecarCore {
    /// Returns the status of the callee's connected instances. Each status has the highest latency and the summed counts of all ports.
    func connectedInstanceStatuses(of name: PeerName) -> [MeshStatus.CalleeInstance] {
        guard let callee = callees[name] else { return [] }
        return callee.sessions.compactMap { id in
            guard let session = links[id]?.session, let instance = session.certificate.instance else {
                return nil
            }
            let known = callee.routes.statistics.filter { $0.key.instance == instance }.map(\.value)
            let pause = known.first { $0.isExcludedFromBalancing(at: now.monotonic) }?.pause
            return .init(
                instance: instance, link: id, version: session.certificate.workloadVersion,
                host: session.issuer.hostName, zone: zone(of: id), locality: locality(of: id),
                latency: known.compactMap(\.averageLatency).max(), open: known.reduce(0) { $0 + $1.open },
                taken: known.reduce(0) { $0 &+ $1.taken }, failed: known.reduce(0) { $0 &+ $1.failed },
                pauses: known.reduce(0) { $0 &+ $1.pauses }, leftOut: pause?.reason)
        }
    }

    /// Returns the instances of the called workload `name` that have announced themselves, but have no session with this sidecar.
    func unconnectedInstances(of name: PeerName) -> [PeerWorkloadStatus.UnconnectedInstance] {
        guard let callee = callees[name] else { return [] }
        let connected = Set(callee.sessions.compactMap { links[$0]?.session?.certificate.instance })
        return callee.providers.filter { !connected.contains($0.key) && now.monotonic < $0.value.expiry }
            .sorted { $0.key.bytes.lexicographicallyPrecedes($1.key.bytes) }
            .map { instance, provider in
                let why =
                    if provider.link != nil {
                        "is connecting"
                    } else if provider.failures > 0 {
                        "is unreachable" + (callee.problem.map { ": \($0)" } ?? "")
                    } else {
                        "isn't needed: \(connected.count) other instances are connected"
                    }
                return PeerWorkloadStatus.UnconnectedInstance(
                    instance: instance, version: provider.certificate.workloadVersion, host: provider.host,
                    zone: provider.announcement.zone, why: why)
            }
    }
}
