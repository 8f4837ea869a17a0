// The relay without a mesh around it: it calls servers of the test's own on this host.

import CLinuxShims
import Foundation
import Glibc
import SystemIO
import Testing

@testable import Agent
@testable import HostSupport

@Suite(.timeLimit(.minutes(15)))
struct RelayLoopTests {
    /// A relay that leads to a server.
    private final class Relay {
        let channel: Int32
        let port: UInt16

        init(to server: UInt16, connectionsMaximum: Int = 4_096) throws {
            var ends: [Int32] = [-1, -1]
            try #require(socketpair(AF_UNIX, Int32(SOCK_SEQPACKET.rawValue), 0, &ends) == 0)
            channel = ends[0]
            let inner = ends[1]
            _ = fcntl(inner, F_SETFL, O_NONBLOCK)
            Thread.detachNewThread {
                RelayLoop(channel: inner, connectionsMaximum: connectionsMaximum).run()
                close(inner)
            }
            let (listener, port) = try RelayLoopTests.listener()
            self.port = port
            _ = fcntl(listener, F_SETFL, O_NONBLOCK)
            let text = Array("localhost:\(server)".utf8)
            mesh_send(channel, text, text.count, [listener], 1)
            close(listener)
        }

        deinit { close(channel) }
    }

    private static func listener() throws -> (socket: Int32, port: UInt16) {
        let listener = mesh_publish([127, 0, 0, 1], 4, 0, 1)
        try #require(listener >= 0)
        _ = fcntl(listener, F_SETFL, 0)
        var address = sockaddr_in()
        var size = socklen_t(MemoryLayout<sockaddr_in>.size)
        withUnsafeMutablePointer(to: &address) {
            $0.withMemoryRebound(to: sockaddr.self, capacity: 1) { _ = getsockname(listener, $0, &size) }
        }
        return (listener, UInt16(bigEndian: address.sin_port))
    }

    /// Serves each connection on a thread of its own, until the listener is shut down. The accepting thread closes it, since
    /// that thread could otherwise accept on another test's socket of the same number.
    private static func serve(_ answer: @escaping @Sendable (Int32) -> Void) throws -> (
        socket: Int32, port: UInt16
    ) {
        let (listener, port) = try listener()
        Thread.detachNewThread {
            while case let client = accept(listener, nil, nil), client >= 0 {
                Thread.detachNewThread {
                    answer(client)
                    close(client)
                }
            }
            close(listener)
        }
        return (listener, port)
    }

    private func dial(_ port: UInt16) throws -> Int32 {
        let client = socket(AF_INET, Int32(SOCK_STREAM.rawValue), 0)
        var address = sockaddr_in()
        address.sin_family = sa_family_t(AF_INET)
        address.sin_port = port.bigEndian
        address.sin_addr.s_addr = UInt32(0x7F00_0001).bigEndian
        let result = withUnsafePointer(to: &address) {
            $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                connect(client, $0, socklen_t(MemoryLayout<sockaddr_in>.size))
            }
        }
        try #require(result == 0)
        return client
    }

    private static func readAll(_ socket: Int32) -> [UInt8] {
        var bytes: [UInt8] = []
        var buffer = [UInt8](repeating: 0, count: 65_536)
        while case let count = recv(socket, &buffer, buffer.count, 0), count > 0 { bytes += buffer[..<count] }
        return bytes
    }

    @Test("bulk data and half-closed connections pass whole, both ways")
    func bulk() throws {
        // Reads to the end, and only then sends it all back.
        let server = try Self.serve { client in _ = FileBytes.write(Self.readAll(client), to: client) }
        defer { shutdown(server.socket, Int32(SHUT_RDWR)) }
        let relay = try Relay(to: server.port)
        let client = try dial(relay.port)
        defer { close(client) }
        let bytes = (0..<20_000_000).map { UInt8(truncatingIfNeeded: $0 &* 31 >> 7) }
        #expect(FileBytes.write(bytes, to: client))
        shutdown(client, Int32(SHUT_WR))
        #expect(Self.readAll(client) == bytes)
    }

    @Test("connections beyond those that there is room for wait, and none hangs")
    func many() throws {
        let server = try Self.serve { client in
            var byte: UInt8 = 0
            while recv(client, &byte, 1, 0) == 1 { send(client, [byte], 1, Int32(MSG_NOSIGNAL)) }
        }
        defer { shutdown(server.socket, Int32(SHUT_RDWR)) }
        let relay = try Relay(to: server.port, connectionsMaximum: 50)
        var clients = try (0..<120).map { _ in try dial(relay.port) }
        for (number, client) in clients.enumerated() { send(client, [UInt8(number)], 1, 0) }
        while !clients.isEmpty {
            var byte: UInt8 = 0
            let client = clients.removeFirst()
            #expect(recv(client, &byte, 1, 0) == 1)
            close(client)
        }
    }

    @Test("a callee that isn't there resets the client")
    func refused() throws {
        let (listener, port) = try Self.listener()
        close(listener)
        let relay = try Relay(to: port)
        let client = try dial(relay.port)
        defer { close(client) }
        var byte: UInt8 = 0
        #expect(recv(client, &byte, 1, 0) == -1 && errno == ECONNRESET)
        withExtendedLifetime(relay) {}
    }
}
