// The virtual network that the user-space stack emulates, and the classification of addresses outside it.

package enum UserSpaceStackNetwork {
    /// The MTU. Above 21,885 bytes, libslirp, which has no window scaling, stops sending window updates.
    package static let transmissionUnit = 16_384
}

/// The class of an egress destination address. Addresses of the class `never` are refused regardless of the allowlist. Those of
/// the class `inward` are refused unless the configuration lists them, their network or `lan`.
package enum EgressAddressClass: Hashable, Sendable {
    /// 0/8, 127/8, 198.18/15, multicast, reserved and broadcast addresses. These either belong to the mesh, or could reach the
    /// host itself through libslirp.
    case never
    /// Private, shared and link-local ranges. Most cloud metadata services are link-local.
    case inward
    case outward

    package init(_ address: IPv4Address) {
        switch address.number {
        case 0x0000_0000...0x00FF_FFFF, 0x7F00_0000...0x7FFF_FFFF, 0xE000_0000...0xFFFF_FFFF,
            0xC612_0000...0xC613_FFFF:
            self = .never
        case 0x0A00_0000...0x0AFF_FFFF, 0x6440_0000...0x647F_FFFF, 0xA9FE_0000...0xA9FE_FFFF,
            0xAC10_0000...0xAC1F_FFFF, 0xC000_0000...0xC000_00FF, 0xC0A8_0000...0xC0A8_FFFF:
            self = .inward
        default: self = .outward
        }
    }
}

extension IPv4Address {
    /// Whether the address is link-local or a cloud metadata service, which reveals information about the machine, including its
    /// credentials.
    package var isLinkLocalOrMetadata: Bool {
        switch number {
        // 169.254/16, and the metadata addresses of Azure, Alibaba and Oracle, which are outside that range.
        case 0xA9FE_0000...0xA9FE_FFFF, 0xA83F_8110, 0x6464_64C8, 0xC000_00C0: true
        default: false
        }
    }
}
