// The allowed destinations outside the mesh: the addresses that the sidecar has resolved for the names in `egress`, and the
// addresses and networks that `egress` lists literally.
//
// A name's owner chooses its addresses. So a DNS answer grants no access to internal addresses (such as loopback, link-local and
// private ones). Otherwise whoever controls `updates.example` could point that name at 127.0.0.1 or 10.0.0.1 and reach them. An
// internal address must be allowed by an entry for that address or its network.

import Identity
import Primitives
import Workloads

package struct EgressPolicy: Sendable {
    typealias Line = WorkloadConfiguration.Egress

    /// A permission to open new flows until it expires. Flows that are already open may continue afterwards.
    package struct EgressGrant: Hashable, Sendable {
        /// The entry in the config's `egress` list that allows these flows.
        var line: Line
        /// The expiry time, or nil if the permission lasts as long as the configuration contains the entry.
        package var until: MonotonicTime?
    }

    /// The allowed port ranges of each listed name or single address.
    private var ports: [String: [ClosedRange<UInt16>]] = [:]
    private var lines: Set<Line> = []
    package private(set) var grants: [EgressRange: EgressGrant] = [:]
    /// The number of open flows to each destination. A flow may stay open after the permission to open it has expired.
    private var flows: [Endpoint: Int] = [:]
    /// Whether `egress` contains `public`, in which case every external name may be resolved.
    package let isPublic: Bool

    package init(_ configuration: WorkloadConfiguration) {
        isPublic = configuration.egress.contains { $0.destination == .addresses(.outside) }
        for line in configuration.egress {
            lines.insert(line)
            switch line.destination {
            case .addresses(let addresses):
                grants[EgressRange(addresses, line.ports)] = EgressGrant(line: line, until: nil)
            case .host(let host):
                ports[host, default: []].append(line.ports)
                guard let address = IPAddress(parsing: host) else { continue }
                grants[EgressRange(EgressAddresses(address), line.ports)] = EgressGrant(
                    line: line, until: nil)
            }
        }
    }

    package func isHostListedInEgress(_ host: String) -> Bool { ports[host] != nil }

    /// Returns whether the workload may look up the addresses of `host`.
    package func mayResolve(_ host: String) -> Bool { isPublic || isHostListedInEgress(host) }

    /// The host names listed in `egress`, excluding literal addresses.
    package var names: [String] { ports.keys.filter { !NetworkAddressSyntax.isAddress($0) }.sorted() }

    package func allowedPorts(of host: String) -> [ClosedRange<UInt16>] { ports[host] ?? [] }

    /// Returns whether the workload may query a name's non-address DNS records (SRV, MX, TXT, …). The workload must be allowed to
    /// resolve the name, or the name must match an `egress` name when service labels are ignored. For example,
    /// `_mongodb._tcp.example.com` matches `example.com`, and vice versa.
    package func mayQueryNonAddressRecords(_ name: String) -> Bool {
        let owner = EgressPolicy.nameWithoutServiceLabels(of: name)
        return mayResolve(name)
            || ports.keys.contains { EgressPolicy.nameWithoutServiceLabels(of: $0) == owner }
    }

    /// Returns the name without its leading underscore labels (RFC 8552), which identify a service.
    private static func nameWithoutServiceLabels(of name: String) -> Substring {
        var rest = name[...]
        while rest.utf8.first == UInt8(ascii: "_"), let dot = rest.firstIndex(of: ".") {
            rest = rest[rest.index(after: dot)...]
        }
        return rest
    }

    /// Returns the `egress` entry that allows flows to `host`, which is a name or an address, or nil if there is none.
    ///
    /// - Parameter scope: the scope of `host` relative to the workload's machine, if it is an address.
    func egressEntry(allowing host: String, port: UInt16, addressScope scope: AddressScope) -> Line? {
        if let ports = ports[host]?.first(where: { $0.contains(port) }) { return Line(.host(host), ports) }
        guard let address = IPAddress(parsing: host) else {
            return lines.first { $0.destination == .addresses(.outside) && $0.ports.contains(port) }
        }
        return mostSpecificGrant(for: Endpoint(address, port), addressScope: scope)?.line
    }

    /// Allows connections to the addresses in a DNS answer for `host`. Returns the addresses that the workload may reach, and the
    /// address and port ranges that this call has allowed. No ranges are added for a name that isn't listed in `egress`. The
    /// addresses of such a name are allowed by the entry `public`, or by entries that list them.
    package mutating func grantResolvedAddresses(
        of host: String, addresses: [IPAddress], until: MonotonicTime
    ) -> (addresses: [IPAddress], grants: [EgressRange]) {
        let usable = addresses.filter { allowsResolving(host, to: $0) }.prefix(Limits.egressAddressesMaximum)
        var given: [EgressRange] = []
        for address in usable where !address.isInternal {
            for ports in allowedPorts(of: host) {
                let range = EgressRange(EgressAddresses(address), ports)
                if let known = grants[range], known.until == nil { continue }
                if grants[range] == nil, !evictSoonestExpiringGrantIfFull() { continue }
                grants[range] = EgressGrant(line: Line(.host(host), ports), until: until)
                given.append(range)
            }
        }
        return (Array(usable), given)
    }

    /// Returns whether `host` may resolve to `address`. If the address is internal, `egress` must list that address or a network
    /// that contains it, on one of the ports allowed for `host`.
    package func allowsResolving(_ host: String, to address: IPAddress) -> Bool {
        guard mayResolve(host) else { return false }
        guard address.isInternal else { return true }
        let wanted = ports[host] ?? [.allPorts]
        return grants.contains { range, grant in
            grant.until == nil && wanted.contains(where: range.ports.overlaps)
                && range.addresses.contains(address, at: .link)
        }
    }

    /// Makes room in a full table of allowed destinations, by removing the permission that expires first. Returns false if the
    /// table is full and none of its permissions expires.
    private mutating func evictSoonestExpiringGrantIfFull() -> Bool {
        guard grants.count >= Limits.egressGrantsMaximum else { return true }
        let ending = grants.compactMap { range, grant in grant.until.map { (range, $0) } }
        guard let first = ending.min(by: { $0.1 < $1.1 }) else { return false }
        grants[first.0] = nil
        return true
    }

    /// Returns the rule that allows `endpoint`, as text for flow records.
    package func ruleDescription(for endpoint: Endpoint) -> String? {
        mostSpecificGrant(for: endpoint).map { "egress \($0.line.spelling)" }
    }

    /// Returns the most specific permission to connect to `endpoint`, preferring one for a single address to one for a network.
    func mostSpecificGrant(for endpoint: Endpoint, addressScope scope: AddressScope = .link) -> EgressGrant? {
        if let grant = grants[EgressRange(endpoint)] { return grant }
        let found = grants.filter { $0.key.contains(endpoint, at: scope) }
        return found.first { $0.key.addresses.singleAddress != nil }?.value
            ?? found.values.min { $0.line.spelling < $1.line.spelling }
    }

    /// All address and port ranges to which flows may be open. These are the currently allowed ranges, and the destinations of
    /// flows that are still open although their permission has ended.
    package var ranges: [EgressRange] {
        let late = flows.keys.filter { flow in !grants.keys.contains { $0.contains(flow, at: .link) } }
        return (grants.keys + late.map(EgressRange.init)).sorted()
    }

    package mutating func recordFlowOpened(to endpoint: Endpoint) {
        // Track no more destinations than the user-space TCP/IP stack can have flows. That limit could be exceeded if the stack
        // has crashed, and so hasn't reported that its flows closed.
        guard flows[endpoint] != nil || flows.count < Limits.stackFlowsMaximum else { return }
        flows[endpoint, default: 0] += 1
    }

    package mutating func recordFlowClosed(to endpoint: Endpoint) {
        guard let count = flows[endpoint] else { return }
        flows[endpoint] = count > 1 ? count - 1 : nil
    }

    package mutating func removeExpiredEgressGrants(at now: MonotonicTime) {
        grants = grants.filter { $0.value.until.map { now < $0 } ?? true }
    }

    /// Copies the open flows from `predecessor`, the egress policy of the previous configuration. Also copies each permission to
    /// connect, if the `egress` entry that gave it still exists.
    package mutating func inheritFlowsAndGrants(from predecessor: EgressPolicy) {
        flows = predecessor.flows
        for (range, grant) in predecessor.grants where lines.contains(grant.line) && grants[range] == nil {
            grants[range] = grant
        }
    }
}

extension IPAddress {
    /// Whether the address is internal: in a loopback, unspecified, link-local, private, shared, multicast, benchmark (used by
    /// the mesh) or reserved range. A DNS answer alone never allows such an address.
    package var isInternal: Bool {
        guard let number = v4 else { return isInternalIPv6 }
        let ranges: [(UInt32, UInt32)] = [
            (0x0000_0000, 8), (0x0A00_0000, 8), (0x6440_0000, 10), (0x7F00_0000, 8), (0xA9FE_0000, 16),
            (0xAC10_0000, 12), (0xC000_0000, 24), (0xC0A8_0000, 16), (0xC612_0000, 15),
            (0xE000_0000, 3),
        ]
        return ranges.contains { range, bits in number >> (32 - UInt32(bits)) == range >> (32 - UInt32(bits))
        }
    }

    private var isInternalIPv6: Bool {
        // Only 2000::/3 is global unicast; v4-mapped addresses lie outside it.
        bytes[0] & 0xE0 != 0x20
    }
}

extension Limits {
    /// The maximum number of addresses from one DNS answer that are passed to the workload.
    package static let egressAddressesMaximum = 16
    package static let egressGrantsMaximum = 1_024
}
