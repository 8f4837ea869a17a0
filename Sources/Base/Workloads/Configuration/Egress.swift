// An entry of `egress`: a destination outside the mesh that a workload may connect to.

import Primitives

extension WorkloadConfiguration {
    package struct Egress: Hashable, Sendable {
        package enum Destination: Hashable, Sendable {
            /// A host name or a single address, in lower case.
            case host(String)
            /// A set of several addresses, such as a network.
            case addresses(EgressAddresses)
        }

        package var destination: Destination
        package var ports: ClosedRange<UInt16>

        package init(_ destination: Destination, _ ports: ClosedRange<UInt16>) {
            self.destination = destination
            self.ports = ports
        }

        package init(host: String, port: UInt16) { self.init(.host(host), port...port) }

        /// The destination's host name or single address; nil if the destination is a set of addresses.
        package var host: String? {
            if case .host(let host) = destination { return host }
            return nil
        }

        /// The entry as written in the config file.
        package var spelling: String {
            let target =
                switch destination {
                case .host(let host): host.utf8.contains(UInt8(ascii: ":")) ? "[\(host)]" : host
                case .addresses(let addresses): addresses.description
                }
            return ports == .allPorts ? target : "\(target):\(ports.portRangeText)"
        }
    }
}

// MARK: - Canonical form

/// The canonical encoding of egress entries. An entry with one host and one port is encoded as a pair. All other entries go in a
/// separate list, each with its original index. Earlier releases skip that list, and so deny the destinations in it.
extension WorkloadConfiguration.Egress {
    private var encodedHostAndPort: CBOR? {
        guard let host, ports.count == 1 else { return nil }
        return .array([.text(host), .unsigned(UInt64(ports.lowerBound))])
    }

    static func encodeAsHostPortPairsAndOthers(_ lines: [Self]) -> (pairs: CBOR, others: CBOR?) {
        var others: [CBOR] = []
        for (index, line) in lines.enumerated() where line.encodedHostAndPort == nil {
            others.append(.array([.unsigned(UInt64(index)), .text(line.spelling)]))
        }
        return (.array(lines.compactMap(\.encodedHostAndPort)), others.isEmpty ? nil : .array(others))
    }

    init(pair item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "egress", count: 2)
        try self.init(host: fields.text(0), port: fields.port(1))
    }

    /// Decodes `others`, the entries that aren't encoded as a host and port pair, and inserts each into `lines` at its original index.
    static func decodeAndInsertIndexedEntries(_ others: [CBOR], into lines: inout [Self]) throws(CBORError) {
        var next: UInt64 = 0
        for item in others {
            let fields = try CBORFields(array: item, of: "egress", count: 2)
            let index = try fields.unsigned(0, in: next...UInt64(lines.count))
            let line = try fields.text(1) { try Self(parsing: $0) }
            try fields.require(fields[1] == .text(line.spelling) && line.encodedHostAndPort == nil)
            lines.insert(line, at: Int(index))
            next = index + 1
        }
    }
}
