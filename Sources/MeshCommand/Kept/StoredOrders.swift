// The orders that this host's runner has accepted, read from its disk: no runner has to run for that.

import Primitives
import SidecarProtocol

enum StoredOrders {
    static func order(_ key: String, _ scope: OrderScope, in paths: MeshPaths) -> PlacementOrder? {
        (try? FileContent.read(paths.orderFile(key, scope), atMost: Limits.runnerFrameBytesMaximum))
            .flatMap { PlacementOrder(accepted: $0) }
    }

    /// The spec that was applied last under this name; this host's own comes first.
    static func spec(of name: WorkloadName, in paths: MeshPaths) -> Wish? {
        OrderScope.allCases.lazy.compactMap { order(PlacementOrder.key(of: name), $0, in: paths)?.wish }.first
            ?? Wish.kept(name, in: paths)
    }

    /// Whether the domain's order about it is by this host's operator's key.
    static func isSignedHere(_ name: WorkloadName, in paths: MeshPaths) -> Bool {
        let file = paths.orderFile(PlacementOrder.key(of: name), .domain)
        guard let bytes = try? FileContent.read(file, atMost: Limits.runnerFrameBytesMaximum),
            let key = try? OperatorKey.own(paths)
        else { return false }
        return PlacementOrder.certificate(of: bytes)?.signingKey == key.certificate.signingKey
    }

    /// The images of all standing orders, of their predecessors, and of this host's instances.
    static func images(in paths: MeshPaths) -> [ImageDigests] { versions(in: paths).map(\.images) }

    /// The specs of the same.
    static func versions(in paths: MeshPaths) -> [Wish] {
        specs(in: paths).keys.flatMap { name -> [Wish] in
            let key = PlacementOrder.key(of: name)
            let specs = OrderScope.allCases.flatMap { scope in
                [key, PlacementOrder.formerPrefix + key].map { order($0, scope, in: paths)?.wish }
            }
            return (specs + [Wish.kept(name, in: paths)]).compactMap { $0 }
        }
    }

    /// Of all workloads, also of those that an earlier release keeps without an order.
    static func specs(in paths: MeshPaths) -> [WorkloadName: Wish] {
        var specs: [WorkloadName: Wish] = [:]
        for namespace in entries(of: paths.keptFolder) {
            for name in entries(of: "\(paths.keptFolder)/\(namespace)") {
                guard let workload = try? WorkloadName(namespace: namespace, name: name) else { continue }
                specs[workload] = Wish.kept(workload, in: paths)
            }
        }
        for scope in [OrderScope.domain, .host] {
            for key in entries(of: paths.ordersFolder(scope)) where key.hasPrefix(PlacementOrder.keyPrefix) {
                if let wish = order(key, scope, in: paths)?.wish { specs[wish.workload] = wish }
            }
        }
        return specs
    }
}

extension Wish {
    /// The one that the first instance on this host follows; nil where there is none.
    static func kept(_ workload: WorkloadName, in paths: MeshPaths) -> Wish? {
        let path = paths.keptFolder(workload) + "/wish"
        guard let bytes = try? FileContent.read(path, atMost: Limits.runnerFrameBytesMaximum),
            case .array(let parts)? = try? CBOR(canonical: bytes), case .bytes(let wish)? = parts.first
        else { return nil }
        return try? Wish(canonical: wish)
    }

    /// Its typed config. An earlier release kept the text alone.
    func readConfiguration(trustDomain: String? = nil) -> WorkloadConfiguration? {
        typed
            ?? (try? ConfigurationCompiler.compile(configuration, file: source, trustDomain: trustDomain))?
            .configuration
    }
}
