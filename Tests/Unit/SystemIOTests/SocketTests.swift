import Glibc
import Identity
import Primitives
import SystemIO
import Testing

/// Two connected sockets, which close with the object.
final class ConnectedPair {
    let near: Int32
    let far: Int32

    init(isBlocking: Bool = true) throws { (near, far) = try #require(Socket.pair(isBlocking: isBlocking)) }

    deinit {
        close(near)
        close(far)
    }

    func feed(_ bytes: some Sequence<UInt8>) { #expect(Socket.send(Array(bytes), to: far)) }
    func hangUp() { shutdown(far, Int32(SHUT_RDWR)) }
}

@Suite struct SocketTests {
    private let loopback = Endpoint(IPAddress(v4: 0x7F00_0001), 0)

    private func expectFlags(_ socket: Int32, isBlocking: Bool) {
        #expect(fcntl(socket, F_GETFD) == FD_CLOEXEC)
        #expect((fcntl(socket, F_GETFL) & O_NONBLOCK == 0) == isBlocking)
    }

    @Test("every socket is close-on-exec, blocks as asked, and knows its ends", arguments: [true, false])
    func connection(isBlocking: Bool) throws {
        let listener = try #require(Socket.makeListening(at: loopback, backlog: 1, isBlocking: isBlocking))
        let endpoint = try #require(Socket.localEndpoint(of: listener))
        let client = try #require(Socket.makeConnected(to: endpoint, isBlocking: isBlocking))
        #expect(Poll.wait(for: .input(listener), milliseconds: 60_000) == .ready)
        let server = try #require(
            isBlocking ? Socket.acceptBlocking(from: listener) : Socket.accept(from: listener)?.socket)
        defer { for socket in [listener, client, server] { close(socket) } }
        let pair = try ConnectedPair(isBlocking: isBlocking)
        for socket in [listener, client, server, pair.near, pair.far] {
            expectFlags(socket, isBlocking: isBlocking)
        }
        #expect(Socket.peerEndpoint(of: client) == endpoint && Socket.pendingError(of: client) == 0)
        #expect(Socket.peerEndpoint(of: server) == Socket.localEndpoint(of: client))
    }

    @Test("a failure leaves its reason in errno")
    func failures() throws {
        let taken = try #require(Socket.makeBound(to: loopback, isBlocking: true))
        defer { close(taken) }
        let endpoint = try #require(Socket.localEndpoint(of: taken))
        func code(_ socket: Int32?) -> Int32 { socket == nil ? errno : 0 }
        #expect(code(Socket.makeConnected(to: endpoint, isBlocking: true)) == ECONNREFUSED)
        #expect(code(Socket.makeListening(at: endpoint, backlog: 1, isBlocking: true)) == EADDRINUSE)
        #expect(
            code(Socket.makeConnected(to: "/" + String(repeating: "n", count: 200), isBlocking: true))
                == ENAMETOOLONG)
    }

    @Test("an aborted connection is reset")
    func reset() throws {
        let listener = try #require(Socket.makeListening(at: loopback, backlog: 1, isBlocking: true))
        let endpoint = try #require(Socket.localEndpoint(of: listener))
        let client = try #require(Socket.makeConnected(to: endpoint, isBlocking: true))
        defer { for socket in [listener, client] { close(socket) } }
        let (server, source) = try #require(Socket.accept(from: listener))
        #expect(source == Socket.localEndpoint(of: client))
        let copy = fcntl(server, F_DUPFD_CLOEXEC, 0)
        Socket.abort(server)
        #expect(!Socket.hasFailed(client), "the reset comes with the last close")
        close(copy)
        #expect(Poll.wait(for: .input(client), milliseconds: 60_000) == .ready)
        #expect(Socket.pendingError(of: client) == ECONNRESET)
    }

    @Test("a unix socket is reached at a path longer than an address, and names its peer")
    func longPath() throws {
        var template = Array(("/tmp/" + String(repeating: "d", count: 150) + "XXXXXX").utf8CString)
        let made = template.withUnsafeMutableBufferPointer {
            mkdtemp($0.baseAddress!).map { String(cString: $0) }
        }
        let directory = try #require(made)
        let path = directory + "/socket"
        defer { for name in [path, directory] { remove(name) } }
        let listener = try #require(Socket.makeListening(at: path, .packets, backlog: 1, isBlocking: true))
        let client = try #require(Socket.makeConnected(to: path, .packets, isBlocking: true))
        defer { for socket in [listener, client] { close(socket) } }
        #expect(Socket.peerCredentials(of: client)?.process == getpid() && Socket.peerIsOwnUserOrRoot(client))
        #expect(Socket.peerEndpoint(of: client) == nil && !Socket.peerIsOwnUserOrRoot(-1))
    }

    @Test("silence differs from the end, and sending fails without a signal when the peer is full or gone")
    func bytes() throws {
        let pair = try ConnectedPair(isBlocking: false)
        #expect(Socket.receive(from: pair.near) == [])
        pair.feed([1, 2, 3])
        #expect(Socket.receive(from: pair.near, atMost: 2) == [1, 2])
        let isSent = Socket.send([UInt8](repeating: 0, count: 16 << 20), to: pair.near, waiting: 1)
        #expect(!isSent)
        pair.hangUp()
        #expect(Socket.receive(from: pair.near) == [3])
        #expect(Socket.receive(from: pair.near) == nil)
        #expect(!Socket.send([1], to: pair.near))
    }

    @Test("a datagram arrives with its sender, cut at the limit")
    func datagrams() throws {
        let socket = try #require(Socket.makeBound(to: loopback, .datagrams, isBlocking: true))
        defer { close(socket) }
        let endpoint = try #require(Socket.localEndpoint(of: socket))
        var buffer: [UInt8] = [0, 0, 0]
        #expect(Socket.receiveDatagram(from: socket, into: &buffer) == nil)
        Socket.sendDatagram([1, 2, 3], by: socket, to: endpoint)
        Poll.wait(for: .input(socket), milliseconds: 60_000)
        let arrival = Socket.receiveDatagram(from: socket, into: &buffer, atMost: 2)
        #expect(arrival?.count == 2 && arrival?.sender == endpoint && buffer == [1, 2, 0])
    }

    @Test("endpoints are spelled as the C library spells them", arguments: ["127.1.2.3", "fd00:1::2:3"])
    func addresses(text: String) throws {
        func bytes(_ address: some SocketAddressable) -> [UInt8] {
            var bytes: [UInt8] = []
            _ = address.withSocketAddress {
                bytes = Array(UnsafeRawBufferPointer(start: $0, count: Int($1)))
                return 0
            }
            return bytes
        }
        let found = try ResolvedAddress.resolveAll(of: text, port: 258, isNumeric: true)
        let endpoint = try #require(found.first?.endpoint)
        #expect(endpoint.address.description == text && endpoint.port == 258)
        #expect(found.map { bytes($0) } == [bytes(endpoint)])
        #expect(throws: ResolvedAddress.Failure.self) {
            try ResolvedAddress.resolveAll(of: "localhost", isNumeric: true)
        }
    }

    @Test("a wait marks the ready sources alone")
    func waiting() throws {
        let pair = try ConnectedPair()
        var sources = [-1, pair.far, pair.near].map(Poll.Source.input)
        #expect(Poll.wait(for: &sources, milliseconds: 1) == .timedOut)
        pair.feed([1])
        #expect(Poll.wait(for: &sources) == .ready)
        #expect(sources.map(\.isReady) == [false, false, true])
        #expect(Poll.hasInput(pair.near) && !Poll.hasInput(pair.far))
        #expect(Poll.pendingEvents(of: .output(pair.near)) == POLLOUT)
    }
}
