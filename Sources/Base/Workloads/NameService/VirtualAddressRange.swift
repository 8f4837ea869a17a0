// The /15 range of IPv4 addresses through which one workload sees the mesh.
//
//   x.y.0.1        the gateway of the user-space stack      x.y.0.53       the name service
//   x.y.0.2        reserved for libslirp                    x.y.0.63       `state.mesh`
//   x.y.0.64 …     workloads of other pools
//   x.y.1.0 …      workloads                                x.(y+1).1.0 …  their source addresses for loopback deliveries
//
// A range is private to one sidecar, and isn't routed between hosts. A workload normally has the same last 16 bits in every range.

import Identity
import Primitives

package struct VirtualAddressRange: Hashable, Sendable, CustomStringConvertible {
    package let first: UInt32

    package static let mask: UInt32 = 0xFFFE_0000
    /// 198.18.0.0/15, which is reserved for benchmarks (RFC 2544), and is the only range that earlier releases use.
    package static let original = VirtualAddressRange(containing: 0xC612_0000)
    /// 10.198.0.0/15, the range that all hosts try first. Most workloads therefore use the same range, so programs can usually
    /// pass addresses to each other.
    package static let usual = VirtualAddressRange(containing: 0x0AC6_0000)

    package init(containing address: UInt32) { first = address & VirtualAddressRange.mask }

    /// Parses a range, which must be 198.18.0.0/15 or a /15 within 10.0.0.0/8 or 172.16.0.0/12.
    package init(parsing text: String) throws(ConfigurationError) {
        guard let network = try? IPNetwork(parsing: text), network.length == 15,
            let number = network.address.v4,
            number >> 24 == 10 || number >> 20 == 0xAC1 || number == VirtualAddressRange.original.first
        else {
            throw ConfigurationError(
                "\"\(text)\" is not a valid mesh address range",
                fix:
                    "write a /15 within 10.0.0.0/8 or 172.16.0.0/12, such as \(VirtualAddressRange.usual), or "
                    + "\(VirtualAddressRange.original)"
            )
        }
        first = number
    }

    package var description: String { "\(IPv4Address(number: first))/15" }

    package var gateway: IPv4Address { IPv4Address(number: first + 1) }
    /// The address of the name server that libslirp requires. mesh itself sends nothing there.
    package var unusedNameServer: IPv4Address { IPv4Address(number: first + 2) }
    package var nameService: Endpoint { Endpoint(IPAddress(v4: first + 53), 53) }
    package var stateEndpoint: Endpoint {
        Endpoint(IPAddress(v4: first + 63), VirtualAddressRange.statePort.port)
    }
    /// The gateway's MAC address, which libslirp uses as the source of its frames: 52:55 followed by the gateway's IP address.
    package var gatewayMACAddress: HardwareAddress {
        HardwareAddress(number: 0x5255_0000_0000 | UInt64(gateway.number))
    }

    package func contains(_ address: IPv4Address) -> Bool {
        address.number & VirtualAddressRange.mask == first
    }

    /// Returns whether a workload can dial a peer at this address: it is in the lower /16, and isn't the gateway or the unused
    /// name server.
    package func isDialableAddress(_ address: IPv4Address) -> Bool {
        address.number >> 16 == first >> 16 && address != gateway && address != unusedNameServer
    }

    /// Returns the address in this range that has the same offset as `address` has in its own range.
    package func translateIntoThisRange(_ address: UInt32) -> UInt32 {
        first | address & ~VirtualAddressRange.mask
    }

    package func overlaps(_ network: IPNetwork) -> Bool {
        guard let number = network.address.v4 else { return false }
        return network.contains(IPAddress(v4: first)) || contains(IPv4Address(number: number))
    }

    /// Returns the first private range that overlaps none of `taken`, or the original range if there is none.
    package static func firstFreeRange(avoiding taken: [IPNetwork]) -> VirtualAddressRange {
        // Start far from the networks that routers, clouds and container engines allocate first.
        let steps: [UInt32] = Array(0..<128)
        let tens = steps.map { (step: UInt32) -> UInt32 in 0x0A00_0000 | ((99 &- step) % 128) << 17 }
        let others = steps.prefix(8).map { (step: UInt32) -> UInt32 in 0xAC1E_0000 - step << 17 }
        let ranges = (tens + others).map { VirtualAddressRange(containing: $0) }
        return ranges.first { !taken.contains(where: $0.overlaps) } ?? .original
    }

    package static let statePort = ServicePort(6379, .tcp)
}

/// The address ranges of one launch, which its launcher writes to the instance's directory.
package struct InstanceAddressRanges: Hashable, Sendable {
    package var own: VirtualAddressRange
    /// A second range of virtual addresses that also lead to peers, on the `veth` datapath. This range lets the program use
    /// addresses that it receives from a peer whose own range it is.
    package var alias: VirtualAddressRange?

    package static let fileName = "ranges"
    /// The environment variable that sets the address range for a workload that has none yet. The value `earlier` instead marks a
    /// workload that an earlier release created.
    package static let variable = "MESH_ADDRESSES"
    /// The value of `MESH_ADDRESSES` for a workload that an earlier release created. Those releases used only the range 198.18.0.0/15.
    package static let earlier = "earlier"

    package init(_ own: VirtualAddressRange = .original, alias: VirtualAddressRange? = nil) {
        self.own = own
        self.alias = alias
    }

    /// Parses the ranges file. A nil `file` means the original range, because launchers of earlier releases write no file.
    package init(file: [UInt8]?) {
        let ranges = String(decoding: file ?? [], as: UTF8.self).split(whereSeparator: \.isWhitespace)
            .compactMap { try? VirtualAddressRange(parsing: String($0)) }
        self.init(ranges.first ?? .original, alias: ranges.dropFirst().first)
    }

    /// Returns whether an IPv4 address belongs to the mesh. `VirtualAddressRange.original` always counts, because that range
    /// contains the addresses that represent outside clients.
    package func contains(_ address: IPAddress) -> Bool {
        guard let number = address.v4 else { return false }
        let range: VirtualAddressRange = VirtualAddressRange(containing: number)
        return range == own || range == alias || range == .original
    }

    package var fileContents: [UInt8] { Array(("\(own)\n" + (alias.map { "\($0)\n" } ?? "")).utf8) }
}
