import Glibc
import Identity
import Primitives
import SidecarProtocol
import Synchronization
import SystemIO
import Testing
import Transport

@testable import Sidecar

/// Over real sockets on loopback.
@Suite("The thread that takes peers' connections")
struct PeerAcceptorTests {
    private let key = X25519KeyPair(secret: .random())
    private let domain = TrustDomainID([UInt8](repeating: 1, count: 32))!
    private let port: UInt16
    private let acceptor: PeerAcceptor
    private let admitted = Admitted()

    /// The sockets that were handed over.
    private final class Admitted: Sendable {
        let sockets = Mutex<[Int32]>([])
        var count: Int { sockets.withLock { $0.count } }
        var first: Int32? { sockets.withLock { $0.first } }
        deinit { for socket in sockets.withLock({ $0 }) { close(socket) } }
    }

    init() throws {
        let listener = socket(AF_INET, Int32(SOCK_STREAM.rawValue | SOCK_NONBLOCK.rawValue), 0)
        try #require(Socket.bind(listener, to: Endpoint(IPAddress(v4: 0x7F00_0001), 0)) == 0)
        try #require(listen(listener, 64) == 0)
        port = try #require(Socket.localEndpoint(of: listener)).port
        var capacity = PendingHandshakeLimits()
        capacity.silent = 2
        capacity.handshaking = 3
        acceptor = PeerAcceptor([listener], capacity: capacity) { [admitted] socket in
            admitted.sockets.withLock { $0.append(socket) }
        }
    }

    private var keys: HandshakeTagKeySet { HandshakeTagKeySet(domain: domain, staticKeys: [key.publicKey]) }

    private func flight(tagged isTagged: Bool = true) -> [UInt8] {
        let preamble = HandshakePreamble(
            pattern: .xk, offered: 1...1, chosen: 1, domain: domain,
            topic: TopicID([UInt8](repeating: 2, count: 16))!)
        let message = (0..<48).map { _ in UInt8.random(in: 0...255) }
        let key =
            isTagged ? InitialHandshakePacket.authenticationTagKey(staticKey: key.publicKey) : [1, 2, 3]
        return InitialHandshakePacket.encode(preamble, message: message, key: key)
    }

    private func connected(sending bytes: [UInt8] = []) throws -> Int32 {
        let connection = socket(AF_INET, Int32(SOCK_STREAM.rawValue), 0)
        try #require(Socket.connect(connection, to: Endpoint(IPAddress(v4: 0x7F00_0001), port)) == 0)
        try #require(send(connection, bytes, bytes.count, Int32(MSG_NOSIGNAL)) == bytes.count)
        return connection
    }

    /// Waits for the other side's end, in order or by a reset; false where bytes came instead.
    private func isClosed(_ connection: Int32) -> Bool {
        var timeout = timeval(tv_sec: 10, tv_usec: 0)
        setsockopt(connection, SOL_SOCKET, SO_RCVTIMEO, &timeout, socklen_t(MemoryLayout<timeval>.size))
        var byte: UInt8 = 0
        let count = recv(connection, &byte, 1, 0)
        return count == 0 || (count < 0 && errno == ECONNRESET)
    }

    private func admits(_ count: Int) async throws -> Bool {
        for _ in 0..<10_000 where admitted.count < count { try await Task.sleep(for: .milliseconds(1)) }
        return admitted.count == count
    }

    @Test("a valid first flight is handed over with its bytes, even if it arrives byte by byte")
    func admits() async throws {
        defer { acceptor.close() }
        let flight = flight()
        // Before there are keys it waits.
        let early = try connected(sending: flight)
        try acceptor.setHandshakeKeys(keys)
        #expect(try await admits(1))
        var bytes = [UInt8](repeating: 0, count: 200)
        #expect(recv(try #require(admitted.first), &bytes, 200, 0) == flight.count)
        #expect(Array(bytes[..<flight.count]) == flight)

        let slow = try connected()
        for byte in self.flight() { #expect(send(slow, [byte], 1, 0) == 1) }
        #expect(try await admits(2))
        close(early)
        close(slow)
    }

    @Test("a wrong tag, other bytes and a flight that came before are closed without an answer")
    func refuses() async throws {
        defer { acceptor.close() }
        try acceptor.setHandshakeKeys(keys)
        let flight = flight()
        let first = try connected(sending: flight)
        #expect(try await admits(1))
        for bytes in [self.flight(tagged: false), Array("GET / HTTP/1.1\r\n".utf8), flight] {
            let outsider = try connected(sending: bytes)
            #expect(isClosed(outsider))
            close(outsider)
        }
        #expect(admitted.count == 1)
        close(first)
    }

    @Test("when silent connections exceed the slots the oldest is closed, and a peer that speaks is admitted")
    func silent() async throws {
        defer { acceptor.close() }
        try acceptor.setHandshakeKeys(keys)
        let outsiders = try (0..<3).map { _ in try connected() }
        #expect(isClosed(outsiders[0]))
        #expect(
            send(outsiders[1], flight(), FirstHandshakeMessageFilter.byteCount, 0)
                == FirstHandshakeMessageFilter.byteCount)
        #expect(try await admits(1))
        let honest = try connected(sending: flight())
        #expect(try await admits(2))
        for connection in outsiders + [honest] { close(connection) }
    }

    @Test("connections are refused while the event loop's queue is full, and admitted again once it has room")
    func full() async throws {
        defer { acceptor.close() }
        try acceptor.setHandshakeKeys(keys)
        var open: [Int32] = []
        for _ in 0..<3 { open.append(try connected(sending: flight())) }
        #expect(try await admits(3))
        let beyond = try connected(sending: flight())
        #expect(isClosed(beyond))
        acceptor.releasePendingConnectionSlot()
        open += [beyond, try connected(sending: flight())]
        #expect(try await admits(4))
        for connection in open { close(connection) }
    }

    @Test("connections that another process hands over are looked at in the same way, until it ends")
    func handedOver() async throws {
        defer { acceptor.close() }
        var ends: [Int32] = [-1, -1]
        try #require(socketpair(AF_UNIX, Int32(SOCK_STREAM.rawValue), 0, &ends) == 0)
        try #require(fcntl(ends[0], F_SETFL, O_NONBLOCK) == 0)
        func give(_ bytes: [UInt8]) throws -> Int32 {
            var pair: [Int32] = [-1, -1]
            try #require(socketpair(AF_UNIX, Int32(SOCK_STREAM.rawValue), 0, &pair) == 0)
            #expect(send(pair[1], bytes, bytes.count, 0) == bytes.count)
            #expect(Socket.sendDescriptor(pair[0], over: ends[1]))
            close(pair[0])
            return pair[1]
        }
        // Before the thread runs, and after.
        acceptor.addDescriptorPassingSocket(ends[0])
        let early = try give(flight())
        try acceptor.setHandshakeKeys(keys)
        #expect(try await admits(1))
        let wrong = try give(flight(tagged: false))
        #expect(isClosed(wrong))
        let late = try give(flight())
        #expect(try await admits(2))
        close(ends[1])
        let direct = try connected(sending: flight())
        #expect(try await admits(3))
        for connection in [early, wrong, late, direct] { close(connection) }
    }

    @Test("at its end silent connections are closed, and nobody comes in")
    func end() throws {
        try acceptor.setHandshakeKeys(keys)
        let silent = try connected()
        acceptor.close()
        #expect(isClosed(silent))
        close(silent)
    }
}
