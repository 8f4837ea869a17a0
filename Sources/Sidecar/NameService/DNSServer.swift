// The workload's DNS server, on UDP and TCP port 53 of the 53rd address in its virtual IP range. For an image, it also listens on
// 127.0.0.11, which images written for Docker use. For a host program, it also listens on the host's loopback resolver addresses,
// such as 127.0.0.53.

import Glibc
import Identity
import NIOCore
import NIOPosix
import Primitives
import SystemIO
import Transport
import Workloads

/// Receives the workload's DNS queries, passes them to the sidecar core, and sends the core's responses.
final class DNSServer {
    typealias QueryHandler = (DNSQueryID, NameServiceQuery) -> Void

    private let loop: any EventLoop
    private let ask: QueryHandler
    private var waiting = PendingDNSQueries<ReplyChannel>()
    private var pairs = DualStackQueryDetector()
    private var channels: [any Channel] = []
    /// The loopback endpoints on which this server listens in the workload's own network namespace.
    private(set) var loopbackEndpoints: Set<Endpoint> = []
    private(set) var connectionCount = 0
    /// The number of queries that were refused or dropped because of a limit.
    var refusedCount: UInt64 { waiting.droppedCount }

    enum ReplyChannel {
        case datagram(any Channel, SocketAddress)
        case stream(any Channel)
        /// The reply is sent through the user-space network stack to this endpoint of the workload.
        case frames(Endpoint, ([UInt8]) -> Void)

        /// The endpoint of the querying resolver. Nil if the query came through the user-space stack, which supports only one
        /// address family.
        var clientEndpoint: Endpoint? {
            switch self {
            case .datagram(_, let address): Endpoint(address)
            case .stream(let channel): channel.remoteAddress.flatMap { Endpoint($0) }
            case .frames: nil
            }
        }

        var origin: PendingDNSQueries<ReplyChannel>.ClientSource {
            switch self {
            case .datagram: .datagram(clientEndpoint)
            case .stream(let channel): .connection(ObjectIdentifier(channel))
            case .frames(let source, _): .datagram(source)
            }
        }
    }

    /// The address of Docker's embedded DNS server, which some images hard-code in their configs.
    private static let dockerAddress = IPAddress(v4: 0x7F00_000B)

    init(loop: any EventLoop, ask: @escaping QueryHandler) {
        self.loop = loop
        self.ask = ask
    }

    /// Starts serving DNS at `endpoint`. Both the UDP and TCP sockets are ready when this returns.
    func open(_ listeners: RetainedListenerSockets, at endpoint: Endpoint) throws(SystemError) {
        startServing(
            udpSocket: try listeners.claimOrBindSocket(at: endpoint, purpose: .datagrams),
            tcpListener: try listeners.claimOrBindSocket(at: endpoint))
    }

    /// Also serves DNS on the workload's loopback interface, unless the program needs port 53 itself.
    func listenOnLoopbackUnlessPortIsTaken(
        _ configuration: WorkloadConfiguration, sockets: NamespaceSocketThreads
    ) throws(SystemError) {
        let isImage = !configuration.image.name.isEmpty
        // A program that runs without an image and has `any` in its `serves` setting is assumed to use port 53, because it may be
        // a name server whose config doesn't list its port.
        let isTaken =
            configuration.serves.contains {
                configuration.programListeningPort(forDialled: $0).port == WorkloadResolvConf.port
                    || $0 == .any && !isImage
            }
            || configuration.serves.contains { $0.port == WorkloadResolvConf.port }
            || configuration.publish.contains { $0.target == WorkloadResolvConf.port }
            || configuration.accepts.contains { $0.ports.contains(WorkloadResolvConf.port) }
        guard !isTaken else { return }
        let addresses =
            isImage
            ? [DNSServer.dockerAddress]
            : WorkloadResolvConf.nameServers(
                in: FileBytes.read("/etc/resolv.conf", limit: Limits.smallFileBytesMaximum) ?? []
            ).filter(\.isLoopback)
        for address in addresses {
            let endpoint = Endpoint(address, WorkloadResolvConf.port)
            var kind = SocketKind(location: .workload, use: .datagrams, isIPv6: address.isV6)
            let datagrams = try DNSServer.bind(kind, endpoint, sockets)
            kind.use = .streams
            let streams = try DNSServer.bind(kind, endpoint, sockets)
            guard listen(streams, Int32(Limits.nameConnectionsMaximum)) == 0 else {
                throw SystemError("listen(\(endpoint))")
            }
            startServing(udpSocket: datagrams, tcpListener: streams)
            loopbackEndpoints.insert(endpoint)
        }
    }

    private func startServing(udpSocket datagrams: Int32, tcpListener streams: Int32) {
        let bound = NIOLoopBound(self, eventLoop: loop)
        DatagramBootstrap(group: loop)
            .channelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    try channel.pipeline.syncOperations.addHandler(UDPQueryHandler(bound.value))
                }
            }
            .withBoundSocket(datagrams)
            .whenSuccess { bound.value.channels.append($0) }
        ServerBootstrap(group: loop)
            .childChannelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    guard bound.value.connectionCount < Limits.nameConnectionsMaximum else {
                        throw ChannelError.operationUnsupported
                    }
                    try channel.pipeline.syncOperations.addHandler(TCPQueryHandler(bound.value))
                }
            }
            .withBoundSocket(streams)
            .whenSuccess { bound.value.channels.append($0) }
    }

    private static func bind(
        _ kind: SocketKind, _ endpoint: Endpoint, _ sockets: NamespaceSocketThreads
    ) throws(SystemError) -> Int32 {
        let socket = try sockets.takePooledSocket(kind)
        let code = Socket.bind(socket, to: endpoint)
        guard code == 0 else {
            close(socket)
            throw SystemError("bind(\(endpoint), \(kind.use))", code: code)
        }
        return socket
    }

    /// Serves DNS queries on a TCP connection that the user-space network stack has accepted.
    func serveTCPConnection(_ socket: Int32) {
        let bound = NIOLoopBound(self, eventLoop: loop)
        ClientBootstrap(group: loop)
            .channelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    guard bound.value.connectionCount < Limits.nameConnectionsMaximum else {
                        throw ChannelError.operationUnsupported
                    }
                    try channel.pipeline.syncOperations.addHandler(TCPQueryHandler(bound.value))
                }
            }
            .withConnectedSocket(socket)
            .whenFailure { _ in }
    }

    // MARK: Queries

    /// Handles a DNS query. A malformed one gets an error, or is dropped if it can't be answered. Queries beyond the limit fail
    /// immediately.
    func handleQuery(_ message: [UInt8], _ reply: ReplyChannel) {
        let question: DNSQuestion
        do {
            question = try DNSQuestion(reading: message)
        } catch {
            switch error {
            case .drop: return
            case .answer(let id, let code):
                return send(DNSQuestion.errorResponse(id: id, code: code), reply)
            }
        }
        let kind: NameServiceQuery.Kind =
            switch question.kind {
            case .a: .a
            case .aaaa: .aaaa
            case .ptr: .ptr
            case nil: .other
            }
        let isPaired =
            reply.clientEndpoint.map {
                pairs.recordQueryAndCheckIfPairedAAAA(kind: kind, name: question.name, from: $0)
            } ?? false
        let asked = NameServiceQuery(kind: kind, name: question.name, type: question.type, isPaired: isPaired)
        switch waiting.add(asked, for: .init(origin: reply.origin, message: question, reply: reply)) {
        case .new(let query): ask(query, asked)
        case .merged: break
        case .refused: send(question.answer(code: DNSResponseCode.serverFailure), reply)
        }
    }

    // MARK: Answers

    func respond(to query: DNSQueryID, withAnswer answer: NameServiceAnswer) {
        respondToWaitingClients(query) { question in
            switch answer {
            case .address(let address): question.answer(addresses: [address])
            case .addresses(let addresses): question.answer(addresses: addresses)
            case .aliased(let aliases, let addresses): question.answer(aliases: aliases, addresses: addresses)
            case .pointer(let name): question.answer(pointer: name)
            case .services(let places): question.answer(services: places)
            case .noData: question.answer(code: DNSResponseCode.noError)
            case .nameError: question.answer(code: DNSResponseCode.nameError)
            case .serverFailure, .relay, .reverse: nil
            }
        }
    }

    /// Answers a query with the result from the host's name servers.
    func respond(to query: DNSQueryID, withHostResolverResult records: HostResolver.RecordsResult) {
        respondToWaitingClients(query) { question in
            switch records {
            case .hostName(let name): question.answer(pointer: name)
            case .response(let response): question.relayedResponse(from: response)
            case .noData: question.answer(code: DNSResponseCode.noError)
            case .noSuchName: question.answer(code: DNSResponseCode.nameError)
            case .failure: nil
            }
        }
    }

    /// Responds to every client that is waiting for `query`. `response` builds each client's message, and returns nil for SERVFAIL.
    private func respondToWaitingClients(_ query: DNSQueryID, response: (DNSQuestion) -> [UInt8]?) {
        for asker in waiting.removeQuery(query) {
            let message: [UInt8] =
                response(asker.message) ?? asker.message.answer(code: DNSResponseCode.serverFailure)
            switch asker.reply {
            case .datagram, .frames: send(asker.message.truncatedToFit(message), asker.reply)
            case .stream: send(message, asker.reply)
            }
        }
    }

    private func send(_ message: [UInt8], _ reply: ReplyChannel) {
        switch reply {
        case .datagram(let channel, let address):
            let envelope = AddressedEnvelope(remoteAddress: address, data: ByteBuffer(bytes: message))
            channel.writeAndFlush(envelope, promise: nil)
        case .frames(_, let write): write(message)
        case .stream(let channel):
            var bytes = ByteBuffer()
            bytes.writeInteger(UInt16(truncatingIfNeeded: message.count))
            bytes.writeBytes(message)
            channel.writeAndFlush(bytes, promise: nil)
        }
    }

    // MARK: Connections

    fileprivate func handleConnectionOpen() { connectionCount += 1 }

    fileprivate func handleConnectionClose(_ channel: any Channel) {
        connectionCount -= 1
        waiting.removeClients(from: ReplyChannel.stream(channel).origin)
    }
}

private final class UDPQueryHandler: ChannelInboundHandler {
    typealias InboundIn = AddressedEnvelope<ByteBuffer>

    private unowned let service: DNSServer

    init(_ service: DNSServer) { self.service = service }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let envelope = unwrapInboundIn(data)
        service.handleQuery(
            Array(envelope.data.readableBytesView), .datagram(context.channel, envelope.remoteAddress))
    }

    /// Ignores errors, such as an ICMP error for a response that the client no longer waited for.
    func errorCaught(context: ChannelHandlerContext, error: any Error) {}
}

/// Reads length-prefixed DNS queries from a TCP connection (RFC 1035 §4.2.2).
final class TCPQueryHandler: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer

    private unowned let service: DNSServer
    private var unread = ByteBuffer()
    private var idle: Scheduled<Void>?

    init(_ service: DNSServer) { self.service = service }

    func handlerAdded(context: ChannelHandlerContext) {
        service.handleConnectionOpen()
        restartIdleTimer(context)
    }

    func handlerRemoved(context: ChannelHandlerContext) {
        idle?.cancel()
        service.handleConnectionClose(context.channel)
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        restartIdleTimer(context)
        var bytes = unwrapInboundIn(data)
        unread.writeBuffer(&bytes)
        while let length = unread.getInteger(at: unread.readerIndex, as: UInt16.self),
            unread.readableBytes >= 2 + Int(length)
        {
            unread.moveReaderIndex(forwardBy: 2)
            let message = unread.readBytes(length: Int(length)) ?? []
            service.handleQuery(message, .stream(context.channel))
        }
        unread.discardReadBytes()
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        context.close(promise: nil)
    }

    private func restartIdleTimer(_ context: ChannelHandlerContext) {
        idle?.cancel()
        let bound = NIOLoopBound(context, eventLoop: context.eventLoop)
        idle = context.eventLoop.scheduleTask(in: .seconds(30)) { bound.value.close(promise: nil) }
    }
}
