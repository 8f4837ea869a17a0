// The IPv4 addresses by which one workload sees the mesh: a /15.
//
//   x.y.0.1        the gateway of the user-space stack      x.y.0.53       the name service
//   x.y.0.2        reserved for libslirp                  x.y.0.63       `state.mesh`
//   x.y.1.0 …      workloads                              x.(y+1).1.0 …  their local halves
//
// A range is private to one sidecar and never on the wire. A workload has the same last 16 bits in every range.

import Identity
import Primitives

package struct MeshRange: Hashable, Sendable, CustomStringConvertible {
    package let first: UInt32

    package static let mask: UInt32 = 0xFFFE_0000
    /// 198.18.0.0/15, set aside for benchmarks (RFC 2544): the only range of earlier releases.
    package static let original = MeshRange(containing: 0xC612_0000)
    /// 10.198.0.0/15. All hosts try it first, so that programs can tell each other their addresses.
    package static let usual = MeshRange(containing: 0x0AC6_0000)

    package init(containing address: UInt32) { first = address & MeshRange.mask }

    /// A /15 of 10.0.0.0/8 or 172.16.0.0/12, or 198.18.0.0/15.
    package init(parsing text: String) throws(ConfigurationError) {
        guard let network = try? IPNetwork(parsing: text), network.length == 15,
            let number = network.address.v4,
            number >> 24 == 10 || number >> 20 == 0xAC1 || number == MeshRange.original.first
        else {
            throw ConfigurationError(
                "\"\(text)\" is not a valid mesh address range",
                fix:
                    "write a /15 within 10.0.0.0/8 or 172.16.0.0/12, such as \(MeshRange.usual), or "
                    + "\(MeshRange.original)"
            )
        }
        first = number
    }

    package var description: String { "\(IPv4Address(number: first))/15" }

    package var gateway: IPv4Address { IPv4Address(number: first + 1) }
    /// libslirp wants a name server of its own; nothing is ever sent there.
    package var unusedNameServer: IPv4Address { IPv4Address(number: first + 2) }
    package var nameService: Endpoint { Endpoint(IPAddress(v4: first + 53), 53) }
    package var state: Endpoint { Endpoint(IPAddress(v4: first + 63), MeshRange.statePort.port) }
    /// libslirp writes it as the source of its frames: 52:55, then the gateway's address.
    package var gatewayHardware: HardwareAddress {
        HardwareAddress(number: 0x5255_0000_0000 | UInt64(gateway.number))
    }

    package func contains(_ address: IPv4Address) -> Bool { address.number & MeshRange.mask == first }

    /// Whether the workload dials peers by it: the lower half, without gateway and unused name server.
    package func isDialled(_ address: IPv4Address) -> Bool {
        address.number >> 16 == first >> 16 && address != gateway && address != unusedNameServer
    }

    /// The address in this range with the same offset as `address` has in its own.
    package func twin(of address: UInt32) -> UInt32 { first | address & ~MeshRange.mask }

    package func overlaps(_ network: IPNetwork) -> Bool {
        guard let number = network.address.v4 else { return false }
        return network.contains(IPAddress(v4: first)) || contains(IPv4Address(number: number))
    }

    /// The first private range that overlaps none of `taken`; the original one where there is none.
    package static func free(of taken: [IPNetwork]) -> MeshRange {
        // Far from the networks that routers, clouds and container engines give out first.
        let steps: [UInt32] = Array(0..<128)
        let tens = steps.map { (step: UInt32) -> UInt32 in 0x0A00_0000 | ((99 &- step) % 128) << 17 }
        let others = steps.prefix(8).map { (step: UInt32) -> UInt32 in 0xAC1E_0000 - step << 17 }
        let ranges = (tens + others).map { MeshRange(containing: $0) }
        return ranges.first { !taken.contains(where: $0.overlaps) } ?? .original
    }

    package static let statePort = ServicePort(6379, .tcp)
}

/// The ranges of one launch, as its launcher leaves them in the instance's directory.
package struct LaunchRanges: Hashable, Sendable {
    package var own: MeshRange
    /// On `veth`, peers are reached by their addresses in this range, too: a peer that has it tells others such addresses.
    package var alias: MeshRange?

    package static let fileName = "ranges"
    /// The range of workloads that have none yet, or `earlier`.
    package static let variable = "MESH_ADDRESSES"
    /// The workload was made by a release that had the original range alone.
    package static let earlier = "earlier"

    package init(_ own: MeshRange = .original, alias: MeshRange? = nil) {
        self.own = own
        self.alias = alias
    }

    /// Launchers of earlier releases leave no file, and have the original range.
    package init(file: [UInt8]?) {
        let ranges = String(decoding: file ?? [], as: UTF8.self).split(whereSeparator: \.isWhitespace)
            .compactMap { try? MeshRange(parsing: String($0)) }
        self.init(ranges.first ?? .original, alias: ranges.dropFirst().first)
    }

    /// Whether an address belongs to the mesh. The original range always does, since it has the stand-ins of outside clients.
    package func contains(_ address: IPAddress) -> Bool {
        guard let number = address.v4 else { return false }
        let range: MeshRange = MeshRange(containing: number)
        return range == own || range == alias || range == .original
    }

    package var file: [UInt8] { Array(("\(own)\n" + (alias.map { "\($0)\n" } ?? "")).utf8) }
}
