// Describes a session's network path for users: direct, opened in the reverse direction on request, or relayed through another
// host. The description includes why the path isn't direct.

import HostClient
import Identity
import Primitives
import SidecarProtocol
import Workloads

struct SessionPathFormatter {
    /// Host names by address, for naming relays.
    private let hosts: [String: String]

    /// - Parameter paths: locates the node that is queried for host names. Without a node, a relay is shown by its address.
    init(_ paths: MeshPaths) {
        let known = (try? NodeQueryConnection.hosts(paths)) ?? []
        hosts = Dictionary(
            known.flatMap { host in host.endpoints.map { ($0.description, host.name) } },
            uniquingKeysWith: { first, _ in first })
    }

    /// Returns the description of a session's path.
    ///
    /// - Parameters:
    ///   - path: the kind of path that the sidecar reports, or nil from a sidecar of an earlier version.
    ///   - obstacle: the reason why the path isn't direct.
    func pathDescription(_ path: String?, _ endpoint: String?, obstacle: String?, isOwnCall: Bool) -> String {
        let place = endpoint ?? "?"
        let reason = obstacle.map { ", since \($0)" } ?? ""
        switch path {
        case SessionConnectionKind.calledBack.rawValue:
            return isOwnCall ? "called back from \(place)\(reason)" : "called back by this side, at \(place)"
        case SessionConnectionKind.relayed.rawValue:
            return "relayed by \(hosts[place].map { "\($0), " } ?? "")\(place)\(reason)"
        default: return "\(place), dialled by \(isOwnCall ? "this side" : "the other side")"
        }
    }
}
