import Glibc
import Identity
import NIOCore
import NIOPosix
import Primitives
import SidecarProtocol
import SystemIO
import Testing
import Transport

@testable import Sidecar

@Suite(
    "UDP associations",
    .enabled(if: NamespaceFixture.isPermitted, "entering a network namespace needs root"))
struct DatagramTests {
    @Test("datagrams wait for their stream, and answers come from the address that was asked")
    func outbound() async throws {
        try await withFixture { fixture in
            let virtual = Endpoint(IPAddress(v4: 0x7F00_0031), try LoopbackServer.freePort())
            try await fixture.run { state in
                let listener = DatagramListener(virtual, owner: state)
                try listener.open(state.thread, on: state.loop)
                state.listener = listener
            }
            let workload = DatagramSocket(0x7F00_0001)
            #expect(Socket.connect(workload.descriptor, to: virtual) == 0)
            workload.send("one")
            workload.send("two")
            #expect(await fixture.eventually { $0.began?.destination == virtual })
            try await fixture.run { $0.joinOutbound() }
            #expect(await fixture.eventually { $0.link.sent == Array("onetwo".utf8) })
            workload.send("three")
            #expect(await fixture.eventually { $0.link.sent == Array("onetwothree".utf8) })
            try await fixture.run { state in
                state.outbound?.receiveDatagram(ByteBuffer(string: "answer"))
                state.outbound?.flushReceivedPayload()
            }
            #expect(workload.receive() == "answer")
        }
    }

    @Test("a callee's last answer arrives after its port was withdrawn, and then the listener closes")
    func answerAfterWithdrawal() async throws {
        try await withFixture { fixture in
            let virtual = Endpoint(IPAddress(v4: 0x7F00_0039), try LoopbackServer.freePort())
            try await fixture.run { state in
                state.listener = DatagramListener(virtual, owner: state)
                try state.listener?.open(state.thread, on: state.loop)
            }
            let workload = DatagramSocket(0x7F00_0001)
            #expect(Socket.connect(workload.descriptor, to: virtual) == 0)
            workload.send("one")
            #expect(await fixture.eventually { $0.beganCount == 1 })
            try await fixture.run { state in
                state.joinOutbound()
                state.listener?.closeWhenAssociationsEnd()
            }
            workload.send("late")
            #expect(await fixture.eventually { $0.unreachable?.destination == virtual })
            try await fixture.run { state in
                state.outbound?.receiveDatagram(ByteBuffer(string: "last"))
                state.outbound?.receiveReset(.shutdown)
            }
            #expect(workload.receive() == "last")
            #expect(await fixture.eventually { $0.listener == nil && $0.link.sent == Array("one".utf8) })
        }
    }

    @Test("an association can end after the owner has dropped its listener")
    func outlivesListener() async throws {
        try await withFixture { fixture in
            let address = IPAddress(v4: 0x7F00_0001)
            try await fixture.run { state in
                state.listener = DatagramListener(Endpoint(address, 1), owner: state) { _, _ in }
                state.listener?.handleDatagram(ByteBuffer(string: "one"), from: Endpoint(address, 2))
                state.listener = nil
            }
            try await fixture.run { $0.outbound?.receiveReset(.shutdown) }
            #expect(await fixture.eventually { $0.ended == .shutdown })
        }
    }

    @Test("a refused association tells the workload, and the next datagram begins another")
    func refusedOutbound() async throws {
        try await withFixture { fixture in
            let virtual = Endpoint(IPAddress(v4: 0x7F00_0032), try LoopbackServer.freePort())
            try await fixture.run { state in
                let listener = DatagramListener(virtual, owner: state)
                try listener.open(state.thread, on: state.loop)
                state.listener = listener
            }
            let workload = DatagramSocket(0x7F00_0001)
            #expect(Socket.connect(workload.descriptor, to: virtual) == 0)
            workload.send("one")
            #expect(await fixture.eventually { $0.beganCount == 1 })
            try await fixture.run { $0.outbound?.receiveReset(.workloadRefused) }
            #expect(await fixture.eventually { $0.unreachable?.destination == virtual })
            #expect(await fixture.eventually { $0.ended == .workloadRefused })
            workload.send("again")
            #expect(await fixture.eventually { $0.beganCount == 2 })
        }
    }

    @Test("what is sent right after a cut is dropped")
    func cutOutbound() async throws {
        try await withFixture { fixture in
            let virtual = Endpoint(IPAddress(v4: 0x7F00_0033), try LoopbackServer.freePort())
            try await fixture.run { state in
                let listener = DatagramListener(virtual, owner: state)
                try listener.open(state.thread, on: state.loop)
                state.listener = listener
            }
            let workload = DatagramSocket(0x7F00_0001)
            #expect(Socket.connect(workload.descriptor, to: virtual) == 0)
            workload.send("one")
            #expect(await fixture.eventually { $0.beganCount == 1 })
            // In one step: the source is silenced for a second, and other tests can hold up this task for longer.
            try await fixture.run { state in
                state.outbound?.cut(reason: .policy)
                workload.send("two")
            }
            let other = DatagramSocket(0x7F00_0002)
            #expect(Socket.connect(other.descriptor, to: virtual) == 0)
            other.send("three")
            // The other's datagram came after the one that was dropped.
            #expect(await fixture.eventually { $0.beganCount == 2 })
            #expect(await fixture.eventually { $0.began?.source.address == IPAddress(v4: 0x7F00_0002) })
        }
    }

    @Test("a datagram that nothing takes on one address goes to the next, and its answer comes back")
    func inboundRoutes() async throws {
        try await withFixture { fixture in
            let service = DatagramSocket(0x7F00_0001)
            let port = try #require(Socket.localEndpoint(of: service.descriptor)).port
            let source = Endpoint(IPAddress(v4: 0x7F00_0041), 0)
            let nobody = Endpoint(IPAddress(v4: 0x7F00_0042), port)
            let somebody = Endpoint(IPAddress(v4: 0x7F00_0001), port)
            try await fixture.openInbound([(source, nobody), (source, somebody)])
            try await fixture.run { $0.receiveInbound("hello") }
            #expect(service.receive(answering: true) == "hello")
            #expect(await fixture.eventually { $0.link.sent == Array("hello".utf8) })
        }
    }

    @Test("a datagram that nothing takes anywhere resets the stream as refused")
    func inboundRefused() async throws {
        try await withFixture { fixture in
            let port = try LoopbackServer.freePort()
            let source = Endpoint(IPAddress(v4: 0x7F00_0041), 0)
            try await fixture.openInbound([(source, Endpoint(IPAddress(v4: 0x7F00_0043), port))])
            try await fixture.run { $0.receiveInbound("hello") }
            #expect(await fixture.eventually { $0.link.resetReason == .workloadRefused })
            #expect(await fixture.eventually { $0.ended == .workloadRefused })
        }
    }

    @Test("an answer from another port comes from there, and what is sent there goes to it")
    func otherPortOutbound() async throws {
        try await withFixture { fixture in
            let asked = Endpoint(IPAddress(v4: 0x7F00_0034), try LoopbackServer.freePort())
            let other = Endpoint(asked.address, try LoopbackServer.freePort())
            try await fixture.run { state in
                let listener = DatagramListener(asked, owner: state)
                try listener.open(state.thread, on: state.loop)
                state.listener = listener
            }
            let workload = DatagramSocket(0x7F00_0001)
            workload.send("ask", to: asked)
            #expect(await fixture.eventually { $0.beganCount == 1 })
            try await fixture.run { state in
                state.joinOutbound()
                state.outbound?.setDatagramPort(other.port)
                state.outbound?.receiveDatagram(ByteBuffer(string: "answer"))
                state.outbound?.flushReceivedPayload()
            }
            #expect(workload.receive() == "answer")
            workload.send("more", to: other)
            #expect(await fixture.eventually { $0.link.ports == [nil, other.port] })
            let outsider = DatagramSocket(0x7F00_0002)
            outsider.send("mine?", to: other)
            #expect(await fixture.eventually { $0.unreachable?.destination == other })
            try await fixture.run { $0.outbound?.receiveReset(.idle) }
            #expect(await fixture.eventually { $0.guestListener == nil && $0.beganCount == 1 })
        }
    }

    @Test("the workload may answer from another port, and hears the peer there")
    func otherPortInbound() async throws {
        try await withFixture { fixture in
            let service = DatagramSocket(0x7F00_0001)
            let second = DatagramSocket(0x7F00_0001)
            let asked = try #require(Socket.localEndpoint(of: service.descriptor))
            let other = try #require(Socket.localEndpoint(of: second.descriptor))
            let source = Endpoint(IPAddress(v4: 0x7F00_0044), try LoopbackServer.freePort())
            try await fixture.openInbound([(source, asked)])
            try await fixture.run { $0.receiveInbound("hello") }
            #expect(service.receive() == "hello")
            second.send("from another", to: source)
            #expect(await fixture.eventually { $0.link.ports == [other.port] })
            try await fixture.run { state in
                state.inbound?.setDatagramPort(other.port)
                state.receiveInbound("there")
                // A port that never answered isn't opened by this.
                state.inbound?.setDatagramPort(9)
                state.receiveInbound("nowhere")
                state.inbound?.setDatagramPort(asked.port)
                state.receiveInbound("here")
            }
            #expect(second.receive() == "there" && service.receive() == "here")
        }
    }

    private func withFixture(_ body: (DatagramFixture) async throws -> Void) async throws {
        let fixture = try await DatagramFixture()
        try await body(fixture)
        try await fixture.end()
    }
}

/// The state that the tests inspect; on the event loop only.
final class DatagramState: UDPAssociationOwner {
    let callerPorts = UDPSourcePortTable { _ in false }
    let loop: any EventLoop
    let events: SocketEventDispatcher
    let thread: NamespaceSocketThreads
    let link = RecordingLink()
    var listener: DatagramListener?
    var inbound: InboundUDPAssociation?
    var outbound: OutboundUDPAssociation?
    var began: (source: Endpoint, destination: Endpoint)?
    var beganCount = 0
    var unreachable: (source: Endpoint, destination: Endpoint)?
    var ended: CloseReason?

    init(loop: any EventLoop, thread: NamespaceSocketThreads) throws {
        self.loop = loop
        events = try SocketEventDispatcher(eventLoop: loop)
        self.thread = thread
    }

    func joinOutbound() { outbound?.attachToStream(link, StreamID(number: 1)) }

    func receiveInbound(_ text: String) {
        inbound?.receiveDatagram(ByteBuffer(string: text))
        inbound?.flushReceivedPayload()
    }

    func addAssociationIfWithinLimits<Made: WorkloadFlowHandler>(_ make: (FlowHandle) -> Made) -> Made? {
        make(FlowHandle(number: UInt64(beganCount + 1)))
    }

    func handleNewAssociation(_ association: OutboundUDPAssociation, source: Endpoint, destination: Endpoint)
    {
        outbound = association
        began = (source, destination)
        beganCount += 1
    }

    var guestListener: DatagramListener?

    func findOrOpenListenerForReply(at endpoint: Endpoint) -> DatagramListener? {
        let listener = DatagramListener(endpoint, owner: self)
        listener.isServed = false
        try? listener.open(thread, on: loop)
        guestListener = listener
        return listener
    }

    func removeListener(_ listener: DatagramListener) {
        guestListener = nil
        if self.listener === listener { self.listener = nil }
        listener.close()
    }

    func holdDatagramForUnservedEndpoint(_ bytes: ByteBuffer, from source: Endpoint, to destination: Endpoint)
    {
        sendPortUnreachable(source: source, destination: destination)
    }

    func sendPortUnreachable(source: Endpoint, destination: Endpoint) {
        unreachable = (source, destination)
    }

    func flowEnded(_ flow: any WorkloadFlowHandler, _ reason: CloseReason) { ended = reason }
}

struct DatagramFixture {
    private let namespaces: NamespaceFixture
    private let group = MultiThreadedEventLoopGroup(numberOfThreads: 1)
    private let state: NIOLoopBound<DatagramState>

    init() async throws {
        namespaces = try NamespaceFixture()
        try namespaces.sendNetwork()
        let loop = group.next()
        let thread = namespaces.thread
        state = try await loop.submit {
            NIOLoopBound(try DatagramState(loop: loop, thread: thread), eventLoop: loop)
        }.get()
    }

    @discardableResult
    func run<Result: Sendable>(
        _ body: @escaping @Sendable (DatagramState) throws -> Result
    ) async throws -> Result {
        let bound = state
        return try await group.next().submit { try body(bound.value) }.get()
    }

    func openInbound(_ pairs: [(Endpoint, Endpoint)]) async throws {
        let routes = pairs.map { WorkloadDialRoute(kind: .meshTCP, source: $0.0, destination: $0.1) }
        try await run { state in
            let association = InboundUDPAssociation(
                FlowHandle(number: 1), routes: WorkloadDialRoutes(routes), events: state.events,
                sockets: state.thread, callerPorts: state.callerPorts, owner: state)
            state.inbound = association
            let isOpen = try association.openSocketForNextRoute()
            #expect(isOpen)
            association.attachToStream(state.link, StreamID(number: 1))
        }
    }

    /// Whether `condition` comes true within ten seconds.
    func eventually(_ condition: @escaping @Sendable (DatagramState) -> Bool) async -> Bool {
        for _ in 0..<10_000 {
            if (try? await run(condition)) == true { return true }
            usleep(1000)
        }
        return false
    }

    func end() async throws {
        close(namespaces.launcher)
        try await run { $0.events.stopDispatching() }
        try await group.shutdownGracefully()
    }
}

/// A program's UDP socket, with a time limit.
final class DatagramSocket: Sendable {
    let descriptor: Int32

    init(_ address: UInt32) {
        descriptor = socket(AF_INET, Int32(SOCK_DGRAM.rawValue), 0)
        var limit = timeval(tv_sec: 10, tv_usec: 0)
        setsockopt(descriptor, SOL_SOCKET, SO_RCVTIMEO, &limit, socklen_t(MemoryLayout<timeval>.size))
        #expect(Socket.bind(descriptor, to: Endpoint(IPAddress(v4: address), 0)) == 0)
    }

    deinit { close(descriptor) }

    func send(_ text: String) {
        let bytes = Array(text.utf8)
        #expect(Glibc.send(descriptor, bytes, bytes.count, 0) == bytes.count)
    }

    func send(_ text: String, to endpoint: Endpoint) {
        let bytes = Array(text.utf8)
        let count = endpoint.withSocketAddress { Int32(sendto(descriptor, bytes, bytes.count, 0, $0, $1)) }
        #expect(count == bytes.count)
    }

    /// - Parameter answering: sends back what came.
    func receive(answering: Bool = false) -> String {
        var bytes = [UInt8](repeating: 0, count: 2048)
        var address = sockaddr_storage()
        var size = socklen_t(MemoryLayout<sockaddr_storage>.size)
        let count = withUnsafeMutablePointer(to: &address) { pointer in
            pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) { peer in
                let count = recvfrom(descriptor, &bytes, bytes.count, 0, peer, &size)
                if answering, count > 0 { sendto(descriptor, bytes, count, 0, peer, size) }
                return count
            }
        }
        return String(decoding: bytes.prefix(max(0, count)), as: UTF8.self)
    }
}
