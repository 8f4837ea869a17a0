// Sends and receives multicast datagrams on this host's local networks, with one socket per address family.
//
// The group is joined, and datagrams are sent, on each network interface separately, including interfaces that appear later. The
// time to live is 1, so nothing leaves the local network.

import Glibc
import Identity
import NIOCore
import NIOPosix
import NodeLogic
import Primitives
import SidecarProtocol
import SystemIO
import Transport

/// The multicast sockets for LAN discovery. Must be used on one event loop.
final class LANDiscoverySocket {
    private struct MulticastGroupSocket {
        let group: Endpoint
        let socket: Int32
        let channel: EventLoopFuture<any Channel>
        var devices: Set<Int32> = []
    }

    private var families: [MulticastGroupSocket] = []

    /// The multicast groups 239.255.74.0 and ff12::6d65:7368, which this project chose from freely usable ranges. The UDP port is
    /// the nodes' default port.
    static let groups = [
        Endpoint(IPAddress(v4: 0xEFFF_4A00), JoinToken.Address.usualPort),
        Endpoint(IPAddress(high: 0xFF12 << 48, low: 0x6D65_7368), JoinToken.Address.usualPort),
    ]

    /// Opens the multicast sockets.
    ///
    /// - Parameter heard: called with each datagram, which anyone on the local network may have sent.
    init(on eventLoop: any EventLoop, heard: @escaping ([UInt8]) -> Void) throws(SystemError) {
        var problem = SystemError("multicast", code: EAFNOSUPPORT)
        let heard = NIOLoopBound(heard, eventLoop: eventLoop)
        for group in LANDiscoverySocket.groups {
            // Tolerate a failure in one address family, because the kernel may support only the other.
            do throws(SystemError) {
                let socket = try LANDiscoverySocket.openMulticastSocket(group)
                let channel = DatagramBootstrap(group: eventLoop)
                    .channelOption(
                        .recvAllocator,
                        value: FixedSizeRecvByteBufferAllocator(
                            capacity: Limits.lanAnnouncementBytesMaximum + 1)
                    )
                    .channelInitializer { channel in
                        channel.eventLoop.makeCompletedFuture {
                            try channel.pipeline.syncOperations.addHandler(LANDiscoveryReader(heard.value))
                        }
                    }
                    .withBoundSocket(socket)
                families.append(MulticastGroupSocket(group: group, socket: socket, channel: channel))
            } catch { problem = error }
        }
        guard !families.isEmpty else { throw problem }
    }

    func close() {
        for family in families { family.channel.whenSuccess { $0.close(promise: nil) } }
        families = []
    }

    func sendOnAllInterfaces(_ datagram: [UInt8]) {
        let devices = LANDiscoverySocket.multicastInterfaces()
        for index in families.indices {
            let isIPv4 = families[index].group.address.isIPv4
            for device in devices {
                if families[index].devices.insert(device).inserted {
                    joinMulticastGroup(device, families[index])
                }
                let family = families[index]
                let chosen =
                    isIPv4
                    ? Socket.set(
                        .ip(MulticastSocketOption.device),
                        bytes: LANDiscoverySocket.membershipRequest(device),
                        on: family.socket)
                    : Socket.set(.ipv6(MulticastSocketOption.device6), to: device, on: family.socket)
                if chosen { Socket.sendDatagram(datagram, by: family.socket, to: family.group) }
            }
        }
    }

    // MARK: Sockets

    private static func openMulticastSocket(_ group: Endpoint) throws(SystemError) -> Int32 {
        let isIPv4 = group.address.isIPv4
        guard let socket = Socket.make(group.socketFamily, .datagrams, isBlocking: false) else {
            throw SystemError("socket for \(group)")
        }
        // Nodes of several users share the port.
        Socket.set(.reuseAddress, on: socket)
        if isIPv4 {
            Socket.set(.ip(MulticastSocketOption.loop), to: 0, on: socket)
        } else {
            Socket.set(.ipv6Only, on: socket)
            Socket.set(.ipv6(MulticastSocketOption.loop6), to: 0, on: socket)
        }
        // For IPv6, bind to the wildcard address, because binding to a link-local group requires naming an interface.
        let endpoint = isIPv4 ? group : Endpoint(IPAddress(high: 0, low: 0), group.port)
        let code = Socket.bind(socket, to: endpoint)
        guard code == 0 else {
            Glibc.close(socket)
            throw SystemError("multicast: bind(\(group))", code: code)
        }
        return socket
    }

    private func joinMulticastGroup(_ device: Int32, _ family: MulticastGroupSocket) {
        if family.group.address.isIPv4 {
            Socket.set(
                .ip(MulticastSocketOption.join), bytes: LANDiscoverySocket.membershipRequest(device),
                on: family.socket)
        } else {
            let request = family.group.address.bytes + LANDiscoverySocket.nativeEndianBytes(device)
            Socket.set(.ipv6(MulticastSocketOption.join6), bytes: request, on: family.socket)
        }
    }

    /// Returns the indices of the non-loopback network interfaces that support multicast.
    private static func multicastInterfaces() -> [Int32] {
        guard let devices = try? System.enumerateDevices() else { return [] }
        return Set(
            devices.filter { device in
                guard device.multicastSupported,
                    let address = device.address.flatMap({ Endpoint($0)?.address })
                else { return false }
                return !address.isLoopback
            }.map { Int32(truncatingIfNeeded: $0.interfaceIndex) }
        ).sorted()
    }

    /// Returns a `struct ip_mreqn` with the IPv4 group, no local address, and the interface index.
    private static func membershipRequest(_ device: Int32) -> [UInt8] {
        groups[0].address.bytes + [0, 0, 0, 0] + nativeEndianBytes(device)
    }

    private static func nativeEndianBytes(_ number: Int32) -> [UInt8] {
        withUnsafeBytes(of: number) { Array($0) }
    }

    /// Socket option numbers from <linux/in.h> and <linux/in6.h>. The Glibc module exports only some of them.
    private enum MulticastSocketOption {
        static let device: Int32 = 32
        static let loop: Int32 = 34
        static let join: Int32 = 35
        static let device6: Int32 = 17
        static let loop6: Int32 = 19
        static let join6: Int32 = 20
    }
}

private final class LANDiscoveryReader: ChannelInboundHandler {
    typealias InboundIn = AddressedEnvelope<ByteBuffer>

    private let heard: ([UInt8]) -> Void
    init(_ heard: @escaping ([UInt8]) -> Void) { self.heard = heard }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        heard(Array(unwrapInboundIn(data).data.readableBytesView))
    }

    /// Ignores read errors, so that one bad datagram doesn't close the socket.
    func errorCaught(context: ChannelHandlerContext, error: any Error) {}
}
