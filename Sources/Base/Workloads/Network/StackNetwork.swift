// The virtual network that the user-space stack stands for, and the addresses beyond it.

package enum StackNetwork {
    /// Above 21,885 libslirp, which doesn't scale its window, stops sending window updates.
    package static let transmissionUnit = 16_384
}

/// How far out of this host an address leads. Egress to `never` is refused whatever the allow-list says;
/// to `inward` unless the configuration lists the address itself.
package enum AddressReach: Hashable, Sendable {
    /// 0/8, 127/8, multicast, reserved and broadcast: in libslirp's hands these are the host's own.
    case never
    /// Private, shared and link-local ranges; the cloud's metadata service is one of the last.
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
    /// Link-local, or where a cloud tells a machine of itself, its keys included.
    package var isForHostAlone: Bool {
        switch number {
        // 169.254/16; then Azure's, Alibaba's and Oracle's, which lie elsewhere.
        case 0xA9FE_0000...0xA9FE_FFFF, 0xA83F_8110, 0x6464_64C8, 0xC000_00C0: true
        default: false
        }
    }
}
