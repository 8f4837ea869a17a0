// A workload's claim to a host port or a site's address. Claims decide which workload owns each port and address.
//
// Each deployment order records when its workload first claimed each port and address. In a conflict, every host prefers the
// older claim. Claims are stored as hashes, so that a host can look one up even if the host may not read the rest of the
// deployment order. Deployment orders of earlier releases have no claim times, so their claims count as the oldest.

import Identity
import Primitives

package enum PortOrSiteClaim: Hashable, Sendable {
    /// A port published by the gateway, which belongs to a single workload.
    case published(ServicePort)
    /// A port of the Caddy web server, which all sites share.
    case sitePort(ServicePort)
    /// A site's name and path. The path is in lower case, because Caddy ignores its case.
    case address(name: String, path: String, isExact: Bool)

    package var key: UInt64 {
        let words: [String] =
            switch self {
            case .published(let port): ["published", "\(port.port)", "\(port.protocol.rawValue)"]
            case .sitePort(let port): ["site port", "\(port.port)", "\(port.protocol.rawValue)"]
            case .address(let name, let path, let isExact):
                ["address", name, path, "\(isExact)"]
            }
        return CBOR.texts(words).shortHash
    }

    fileprivate var isPort: Bool { if case .address = self { false } else { true } }
}

extension WebsiteConfiguration {
    /// The host ports at which the site is served, with the main port first.
    package var ports: [ServicePort] {
        let secure: [ServicePort] = [ServicePort(httpsPort, .tcp), ServicePort(httpsPort, .udp)]
        return (authority == "none" ? [] : secure) + [ServicePort(httpPort, .tcp)]
    }

    package func claimOnSiteAddress(name: String) -> PortOrSiteClaim {
        .address(name: name, path: path.lowercased(), isExact: isExact)
    }
}

extension PlacementSettings {
    /// Returns when the workload first claimed this port or website address, in milliseconds since 1970. Returns 0 for a
    /// deployment by an earlier release.
    package func timeFirstClaimed(_ claim: PortOrSiteClaim) -> UInt64 { claims[claim.key] ?? 0 }

    /// Returns when the workload first claimed this host port for its websites, or nil if they don't use the port.
    package func timeSitesFirstClaimed(port: ServicePort) -> UInt64? {
        claims[PortOrSiteClaim.sitePort(port).key]
            ?? (sites.contains { !$0.deniesAllClients && $0.ports.contains(port) } ? 0 : nil)
    }
}

extension WorkloadSpec {
    private var claims: Set<PortOrSiteClaim> {
        Set(
            published.map { .published($0.port) }
                + placement.sites.filter { !$0.deniesAllClients }.flatMap {
                    $0.ports.map(PortOrSiteClaim.sitePort) + $0.names.map($0.claimOnSiteAddress)
                })
    }

    /// Records when the workload first claimed each of its host ports and website addresses. A claim that the previous spec
    /// `former` also had keeps its time, and a new claim gets `time`.
    ///
    /// - Parameter wasStopped: whether the workload was stopped. Its port claims then count as new, because other workloads were
    ///   free to take the ports.
    package mutating func updateIngressClaimTimes(
        after former: WorkloadSpec?, wasStopped: Bool, at time: UInt64
    ) {
        let before: Set<PortOrSiteClaim> = former?.claims ?? []
        var times: [UInt64: UInt64] = [:]
        for claim in claims {
            let isKept: Bool = before.contains(claim) && !(wasStopped && claim.isPort)
            times[claim.key] = isKept ? former?.placement.claims[claim.key] : time
        }
        placement.claims = times
    }

    /// Returns an error for each published port through which clients could reach a website's program directly, bypassing the
    /// website's access control.
    package func errorsForPortsBypassingSiteAccess(in lines: [PortPublication]) -> [ConfigurationError] {
        lines.compactMap { line in
            guard line.callee == nil, line.port.protocol == .tcp, line.address?.isLoopback != true,
                let site = placement.sites.first(where: { site in
                    site.hasAccessControl && !site.deniesAllClients && site.port == line.target
                        && (!site.passwords.isEmpty || !site.login.isEmpty || line.from.isEmpty)
                })
            else { return nil }
            return ConfigurationError(
                "\(workload): port \(line.port.port) exposes the program behind "
                    + "\(site.names[0])\(site.path) without the site's access control",
                fix: "remove the port, or publish it only on 127.0.0.1")
        }
    }
}
