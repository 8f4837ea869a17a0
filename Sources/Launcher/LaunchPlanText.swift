// Formats a launch plan as text for `--dry-run`.

import Identity
import Primitives
import Workloads

extension LaunchPlan {
    var text: String {
        let pings = identity.pingGroups
        let datapath = configuration.datapath == .slirp ? WorkloadConfiguration.Datapath.slirp : .veth
        let network = NetworkPlan(
            datapath: datapath, own: ownAddress, hasTAP: true, hasPortProxy: configuration.hasPortProxy)
        var lines = [
            "workload    \(configuration.workload)"
                + (configuration.isNamed ? "" : " (generated name; cannot serve ports)"),
            "command     \(command.map(\.description).joined(separator: " "))",
            "user        \(account.name), \(identity.isKept ? "kept" : "root inside")",
        ]
        if let image {
            lines += [
                "image       \(image.stored.name), \(image.stored.digest)",
                "runs as     \(image.rights.user.userID):\(image.rights.user.groupID), in \(image.program.directory)",
            ]
            lines += image.volumes.map { "volume      \($0.target)\($0.isReadOnly ? " (read-only)" : "")" }
        }
        lines += [
            "address     "
                + (ownAddress.v6 == nil
                    ? "depends on the trust domain, which the first launch creates" : ownAddress.text),
            "directories \(paths.runtime), \(paths.state), \(paths.config), \(paths.cache)",
            "sidecar     \(sidecar)",
            "namespace A ids \(LaunchPlan.formatIDMappingRanges(identity.users)) groups \(LaunchPlan.formatIDMappingRanges(identity.groups))",
            "namespace B ids \(LaunchPlan.formatIDMappingRanges(identity.innerUsers)) "
                + "groups \(LaunchPlan.formatIDMappingRanges(identity.innerGroups))",
            "datapath    \(configuration.datapath.rawValue)",
        ]
        for space in datapath == .veth ? [NetworkPlan.Namespace.mesh, .workload] : [.workload] {
            var ipv6 = datapath == .veth ? NetworkPlan.settingsOfIPv6 : []
            if space == .workload { ipv6.append(NetworkPlan.withoutIPv6) }
            for setting in NetworkPlan.sysctls(space, pingGroups: pings) + ipv6 {
                lines.append("  \(space.letter) \(setting.path) = \(setting.value)")
            }
        }
        lines += (network.steps + network.stepsOfIPv6).map { "  \($0.space.letter) \($0.step.text)" }
        lines += masks.directories.map { "mask        \($0)" } + masks.files.map { "mask        \($0)" }
        lines += masks.binds.map { "bind        \($0.target)\($0.isReadOnly ? " (read-only)" : "")" }
        return lines.joined(separator: "\n") + "\n"
    }

    private static func formatIDMappingRanges(_ extents: [IDMappingPlan.Extent]) -> String {
        extents.map { "\($0.inside) \($0.outside) \($0.count)" }.joined(separator: ", ")
    }
}

extension WorkloadVirtualIPs {
    fileprivate var text: String { "\(IPAddress(v4: v4))" + (v6.map { ", \($0)" } ?? "") }
}

extension NetworkPlan.Namespace {
    fileprivate var letter: String {
        switch self {
        case .workload: "W"
        case .mesh: "M"
        }
    }
}

extension NetworkPlan.Step {
    var text: String {
        switch self {
        case .up(let device): "\(device) up"
        case .mtu(let device, let bytes): "\(device) mtu \(bytes)"
        case .address(let prefix, let device): "\(prefix) on \(device)"
        case .route(let route):
            "\(route.isLocal ? "local " : route.isBroadcast ? "broadcast " : "")\(route.destination)"
                + (route.gateway.map { " via \($0) onlink" } ?? "") + " dev \(route.device)"
                + (route.source.map { " src \($0)" } ?? "") + (route.isOfPortRelay ? " table 77" : "")
        case .portProxyRule(let source): "rule from \(source) table 77"
        }
    }
}
