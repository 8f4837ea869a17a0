// Addresses in network frames, stored as integers so that per-frame processing allocates nothing.

import Identity
import Primitives

/// The 48 bits of an Ethernet address.
package struct HardwareAddress: Hashable, Sendable, CustomStringConvertible {
    package let number: UInt64

    /// Creates an address from the lower 48 bits of `number`.
    package init(number: UInt64) { self.number = number & 0xFFFF_FFFF_FFFF }

    package init?(_ bytes: [UInt8]) {
        guard bytes.count == 6 else { return nil }
        self.init(number: bytes.reduce(0) { $0 << 8 | UInt64($1) })
    }

    package init(_ frame: RawSpan, at offset: Int) {
        number = UInt64(frame.uint16(offset)) << 32 | UInt64(frame.uint32(offset + 2))
    }

    package static let broadcast = HardwareAddress(number: .max)

    package var description: String {
        stride(from: 40, through: 0, by: -8)
            .map { [UInt8(truncatingIfNeeded: number >> UInt64($0))].hex }.joined(separator: ":")
    }
}

/// An IPv4 address; the most significant byte of `number` is the first of the dotted form.
package struct IPv4Address: Hashable, Sendable, CustomStringConvertible {
    package let number: UInt32

    package init(number: UInt32) { self.number = number }

    package init(_ first: UInt8, _ second: UInt8, _ third: UInt8, _ fourth: UInt8) {
        number = UInt32(first) << 24 | UInt32(second) << 16 | UInt32(third) << 8 | UInt32(fourth)
    }

    /// Parses the dotted-decimal form. Returns nil for anything else.
    package init?(_ text: String) {
        guard NetworkAddressSyntax.isIPv4(text) else { return nil }
        number = text.split(separator: ".").reduce(0) { $0 << 8 | UInt32(UInt8($1) ?? 0) }
    }

    package var description: String {
        [24, 16, 8, 0].map { "\(UInt8(truncatingIfNeeded: number >> UInt32($0)))" }.joined(separator: ".")
    }
}

package struct IPv4Endpoint: Hashable, Sendable, CustomStringConvertible {
    package var address: IPv4Address
    package var port: UInt16

    package init(_ address: IPv4Address, _ port: UInt16) {
        self.address = address
        self.port = port
    }

    package var description: String { "\(address):\(port)" }
}

extension Endpoint {
    package init(_ endpoint: IPv4Endpoint) {
        self.init(IPAddress(v4: endpoint.address.number), endpoint.port)
    }
}

extension IPv4Endpoint {
    /// Returns nil for an IPv6 endpoint.
    package init?(_ endpoint: Endpoint) {
        guard let number = endpoint.address.v4 else { return nil }
        self.init(IPv4Address(number: number), endpoint.port)
    }
}

/// The source and destination of a flow. Unless stated otherwise, the source is the workload's end.
package struct FourTuple: Hashable, Sendable, CustomStringConvertible {
    package var source: IPv4Endpoint
    package var destination: IPv4Endpoint

    package init(source: IPv4Endpoint, destination: IPv4Endpoint) {
        self.source = source
        self.destination = destination
    }

    package var reversed: FourTuple { FourTuple(source: destination, destination: source) }

    package var description: String { "\(source) → \(destination)" }
}

extension IPAddress {
    /// Parses a dotted-decimal IPv4 address. Returns nil for anything else.
    package init?(parsing text: String) {
        let parts = text.split(separator: ".", omittingEmptySubsequences: false)
        guard parts.count == 4 else { return nil }
        var bytes: [UInt8] = []
        for part in parts {
            guard let byte = UInt8(part), "\(byte)" == part else { return nil }
            bytes.append(byte)
        }
        self.init(bytes)
    }
}
