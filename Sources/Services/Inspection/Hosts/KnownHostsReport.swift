// Reports the hosts that the node knows, for `mesh hosts` and the web page.

import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

package struct KnownHostsReport {
    package let hosts: [KnownHost]
    package let managers: DomainManagers?
    private let balance: HostLoadOverview

    package init(_ paths: MeshPaths) throws {
        hosts = try NodeQueryConnection.hosts(paths)
        managers = try DomainManagers(paths)
        balance = HostLoadOverview(paths)
    }

    package var table: String {
        var table = Table(["HOST", "ADDRESSES", "SINCE", "SEEN", "VERSION", "ROLE", "RUNS"])
        for host in hosts {
            table.addRow([
                host.name + (host.isOwn ? " (this one)" : ""),
                host.endpoints.isEmpty ? "-" : host.endpoints.map(\.description).joined(separator: ", "),
                WallTime.rfc3339(seconds: Int(host.firstSeen.seconds)),
                lastSeenText(host),
                host.version.isEmpty ? "-" : host.version, managers?.role(of: host) ?? "-",
                balance.instanceCountAndCondition(of: host.name),
            ])
        }
        return table.text
    }

    private func lastSeenText(_ host: KnownHost) -> String {
        guard host.isHere else { return WallTime.rfc3339(seconds: Int(host.lastSeen.seconds)) }
        return balance.silent.contains(host.name) ? "doesn't answer" : "now"
    }

    package var json: JSON {
        .list(
            hosts.map { host in
                .object([
                    "host": .text(host.name),
                    "addresses": .list(host.endpoints.map { .text($0.description) }),
                    "first_seen": .text(WallTime.rfc3339(seconds: Int(host.firstSeen.seconds))),
                    "last_seen": .text(WallTime.rfc3339(seconds: Int(host.lastSeen.seconds))),
                    "here": .bool(host.isHere), "own": .bool(host.isOwn),
                    "version": host.version.isEmpty ? .null : .text(host.version),
                    "issuer_key_id": .text(host.issuerKeyID.hex), "operates": .bool(host.mayOperate),
                    "manager": .bool(managers?.isManagerHost(host) ?? false),
                    "standby": .bool(managers?.isStandbyHost(host) ?? false),
                    "operating_key_ids": .list(host.keyIDs.map { .text($0.hex) }),
                    "clock_ahead_seconds": .number(Int(host.clockAhead)),
                    "instances": balance.instanceCount(on: host.name).map { .number($0) } ?? .null,
                    "pressure": balance.acuteResourcePressure(on: host.name).map { .text("\($0)") } ?? .null,
                ])
            })
    }
}
