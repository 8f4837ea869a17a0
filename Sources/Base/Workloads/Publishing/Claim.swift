// The one table of owners for the hosts' ports and the sites' addresses.
//
// Each order says since when its workload has asked for each of them, and every host gives it to the older claim. A claim stands in
// the order as a hash, which also the hosts can look up that may not read the rest. Orders of earlier releases have no times, and
// count as the oldest.

import Identity
import Primitives

package enum Claim: Hashable, Sendable {
    /// A gateway's port. It is one workload's alone.
    case published(ServicePort)
    /// A port of Caddy's, which all sites share.
    case sitePort(ServicePort)
    /// The path is in lower case, since Caddy ignores its case.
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

extension Site {
    /// The ports of the hosts at which it is served, the main one first.
    package var ports: [ServicePort] {
        let secure: [ServicePort] = [ServicePort(httpsPort, .tcp), ServicePort(httpsPort, .udp)]
        return (authority == "none" ? [] : secure) + [ServicePort(httpPort, .tcp)]
    }

    package func claim(as name: String) -> Claim {
        .address(name: name, path: path.lowercased(), isExact: isExact)
    }
}

extension PlacementSettings {
    /// In milliseconds since 1970; 0 in an order of an earlier release.
    package func time(of claim: Claim) -> UInt64 { claims[claim.key] ?? 0 }

    /// Since when its sites have this port; nil where they don't.
    package func siteTime(at port: ServicePort) -> UInt64? {
        claims[Claim.sitePort(port).key]
            ?? (sites.contains { !$0.isClosed && $0.ports.contains(port) } ? 0 : nil)
    }
}

extension WorkloadSpec {
    private var claims: Set<Claim> {
        Set(
            published.map { .published($0.port) }
                + placement.sites.filter { !$0.isClosed }.flatMap {
                    $0.ports.map(Claim.sitePort) + $0.names.map($0.claim)
                })
    }

    /// Keeps the times of the former spec's claims, and gives new ones this time.
    ///
    /// - Parameter wasStopped: others were free to take its ports meanwhile.
    package mutating func noteClaims(after former: WorkloadSpec?, wasStopped: Bool, at time: UInt64) {
        let before: Set<Claim> = former?.claims ?? []
        var times: [UInt64: UInt64] = [:]
        for claim in claims {
            let isKept: Bool = before.contains(claim) && !(wasStopped && claim.isPort)
            times[claim.key] = isKept ? former?.placement.claims[claim.key] : time
        }
        placement.claims = times
    }

    /// The published ports that lead to a guarded site's program without its guard.
    package func siteBypasses(among lines: [Publication]) -> [ConfigurationError] {
        lines.compactMap { line in
            guard line.callee == nil, line.port.protocol == .tcp, line.address?.isLoopback != true,
                let site = placement.sites.first(where: { site in
                    site.isGuarded && !site.isClosed && site.port == line.target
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
