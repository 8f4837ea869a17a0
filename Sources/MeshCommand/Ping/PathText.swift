// The way that a session takes, for people: straight, called back, or through another host, and why.

import HostClient
import Identity
import Primitives
import SidecarProtocol
import Workloads

struct PathText {
    /// Host names by address, for naming relays.
    private let hosts: [String: String]

    /// - Parameter paths: whose node is asked; without one a relay is told by its address.
    init(_ paths: MeshPaths) {
        let known = (try? NodeQuery.hosts(paths)) ?? []
        hosts = Dictionary(
            known.flatMap { host in host.endpoints.map { ($0.description, host.name) } },
            uniquingKeysWith: { first, _ in first })
    }

    /// - Parameters:
    ///   - path: as a sidecar tells it; nil for one of an earlier version.
    ///   - obstacle: why it isn't a direct one.
    func text(_ path: String?, _ endpoint: String?, obstacle: String?, isOwnCall: Bool) -> String {
        let place = endpoint ?? "?"
        let reason = obstacle.map { ", since \($0)" } ?? ""
        switch path {
        case LinkPath.calledBack.rawValue:
            return isOwnCall ? "called back from \(place)\(reason)" : "called back by this side, at \(place)"
        case LinkPath.relayed.rawValue:
            return "relayed by \(hosts[place].map { "\($0), " } ?? "")\(place)\(reason)"
        default: return "\(place), dialled by \(isOwnCall ? "this side" : "the other side")"
        }
    }
}
