// The workload's outbound UDP: one socket per virtual IP and port, and the associations that use it.

import Glibc
import Identity
import NIOCore
import NIOPosix
import Primitives
import SidecarProtocol
import SystemIO
import Transport

/// Receives the datagrams that the workload sends to one endpoint of a peer. The socket is bound to that endpoint, so that
/// replies come from the address that the workload sent to. `PublishedUDPPort` also uses a listener, for the datagrams of outside
/// clients.
final class DatagramListener: ChannelInboundHandler {
    typealias InboundIn = AddressedEnvelope<ByteBuffer>

    let endpoint: Endpoint
    private unowned let owner: any UDPAssociationOwner
    /// Writes replies if this listener has no socket of its own, for example through the user-space network stack; otherwise nil.
    private let answers: (([UInt8], Endpoint) -> Void)?
    private var context: ChannelHandlerContext?
    private var associations: [Endpoint: OutboundUDPAssociation] = [:]
    /// The UDP associations that were open when the called workload stopped serving this port. These still receive replies, but
    /// can no longer send to this port.
    private var draining: Set<FlowHandle> = []
    /// The source endpoints whose UDP traffic was just denied. Datagrams from each source are dropped until the given time.
    private var silenced: [Endpoint: MonotonicTime] = [:]
    private var isClosed = false
    /// The UDP associations that first sent to another port of the called workload, but got a reply from this port. Keyed by
    /// source. The source's datagrams to this port reuse that association's stream.
    private var guests: [Endpoint: OutboundUDPAssociation] = [:]
    /// Whether the called workload serves this UDP port. If false, only sources that already got a reply from this port may send to it.
    var isServed = true
    /// The replies that arrived before NIO had registered the socket.
    private var early: [AddressedEnvelope<ByteBuffer>] = []

    init(
        _ endpoint: Endpoint, owner: any UDPAssociationOwner, answers: (([UInt8], Endpoint) -> Void)? = nil
    ) {
        self.endpoint = endpoint
        self.owner = owner
        self.answers = answers
    }

    /// Binds the socket. The kernel accepts datagrams for the endpoint as soon as this returns.
    func open(_ sockets: NamespaceSocketThreads, on loop: any EventLoop) throws(SystemError) {
        let kind = SocketKind(location: .mesh, use: .datagrams, isIPv6: endpoint.address.isV6)
        let socket = try sockets.takePooledSocket(kind)
        // Allow address reuse. If the peer also sends from this port, the socket that delivers its datagrams is bound to it too
        // (`UDPSourcePortTable`).
        Socket.set(.reuseAddress, on: socket)
        let code = Socket.bind(socket, to: endpoint)
        guard code == 0 else {
            Glibc.close(socket)
            throw SystemError("bind(\(endpoint), udp)", code: code)
        }
        DatagramListener.registerSocketWithNIO(socket, handler: self, on: loop)
    }

    private static func registerSocketWithNIO(
        _ socket: Int32, handler: any ChannelInboundHandler, on loop: any EventLoop
    ) {
        let bound = NIOLoopBound(handler, eventLoop: loop)
        DatagramBootstrap(group: loop)
            .channelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    try channel.syncOptions?.setOption(
                        .recvAllocator,
                        value: FixedSizeRecvByteBufferAllocator(capacity: Limits.datagramBytesMaximum + 1))
                    try channel.pipeline.syncOperations.addHandler(bound.value)
                }
            }
            .withBoundSocket(socket)
            .whenFailure { _ in }
    }

    /// Closes the socket immediately, so that the kernel answers new datagrams with "port unreachable". See also `closeWhenAssociationsEnd()`.
    func close() {
        isClosed = true
        context?.close(promise: nil)
    }

    /// Stops accepting new associations, and closes once the open ones have ended. The notice that a callee has left travels
    /// through the nodes, so it can arrive before the callee's last replies.
    func closeWhenAssociationsEnd() {
        isServed = false
        draining.formUnion(associations.values.map(\.handle))
        associations = [:]
        silenced = [:]
        removeFromOwnerIfUnused()
    }

    private func removeFromOwnerIfUnused() {
        if !isServed, !isClosed, guests.isEmpty, draining.isEmpty { owner.removeListener(self) }
    }

    func handlerAdded(context: ChannelHandlerContext) {
        self.context = context
        if isClosed { return context.close(promise: nil) }
        for answer in early { context.write(NIOAny(answer), promise: nil) }
        early = []
        context.flush()
    }

    func handlerRemoved(context: ChannelHandlerContext) { self.context = nil }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let envelope = unwrapInboundIn(data)
        if let source = Endpoint(envelope.remoteAddress) { handleDatagram(envelope.data, from: source) }
    }

    func handleDatagram(_ bytes: ByteBuffer, from source: Endpoint) {
        if let guest = guests[source] { return guest.send(bytes, to: endpoint.port) }
        guard isServed else {
            return owner.holdDatagramForUnservedEndpoint(bytes, from: source, to: endpoint)
        }
        guard !isTemporarilyDenied(source) else { return }
        if let association = associations[source] { return association.send(bytes, to: endpoint.port) }
        let made = owner.addAssociationIfWithinLimits {
            OutboundUDPAssociation($0, from: source, on: self, owner: owner)
        }
        guard let association = made else { return }
        associations[source] = association
        association.send(bytes, to: endpoint.port)
        owner.handleNewAssociation(association, source: source, destination: endpoint)
    }

    /// Ignores errors, such as an ICMP error for a reply that the workload no longer waited for.
    func errorCaught(context: ChannelHandlerContext, error: any Error) {}

    // MARK: Associations

    fileprivate func sendReply(_ bytes: ByteBuffer, to source: Endpoint) {
        if let answers { return answers(Array(bytes.readableBytesView), source) }
        // A workload that reads too slowly loses datagrams, as it would without a mesh.
        guard let address = source.socketAddress else { return }
        let answer = AddressedEnvelope(remoteAddress: address, data: bytes)
        guard let context else {
            if !isClosed, early.count < Limits.waitingDatagramsMaximum { early.append(answer) }
            return
        }
        if context.channel.isWritable { context.write(NIOAny(answer), promise: nil) }
    }

    fileprivate func flush() { context?.flush() }

    fileprivate func addCrossPortAssociation(_ guest: OutboundUDPAssociation, from source: Endpoint) {
        guests[source] = guest
    }

    fileprivate func removeCrossPortAssociation(_ guest: OutboundUDPAssociation, from source: Endpoint) {
        guard guests[source] === guest else { return }
        guests[source] = nil
        removeFromOwnerIfUnused()
    }

    fileprivate func handleAssociationEnd(
        _ flow: FlowHandle, from source: Endpoint, silencedUntil: MonotonicTime?
    ) {
        guard draining.remove(flow) == nil else { return removeFromOwnerIfUnused() }
        associations[source] = nil
        if let silencedUntil, silenced.count < Limits.associationsMaximum {
            silenced[source] = silencedUntil
        }
    }

    private func isTemporarilyDenied(_ source: Endpoint) -> Bool {
        guard let until = silenced[source] else { return false }
        return MonotonicTime.current() < until
    }

    /// Removes the expired entries from `silenced`.
    func removeExpiredDenials(at now: MonotonicTime) {
        silenced = silenced.filter { $0.value > now }
    }
}

/// The owner of UDP associations.
protocol UDPAssociationOwner: FlowHandlerOwner {
    /// Creates and registers an association with `make`. Returns nil if a limit has been reached or the sidecar is stopping.
    func addAssociationIfWithinLimits<Made: WorkloadFlowHandler>(_ make: (FlowHandle) -> Made) -> Made?
    func handleNewAssociation(_ association: OutboundUDPAssociation, source: Endpoint, destination: Endpoint)
    /// Returns the listener for an endpoint from which a callee has replied, and creates the listener if needed. The workload may
    /// never have sent to that endpoint. Returns nil if no listener can be created.
    func findOrOpenListenerForReply(at endpoint: Endpoint) -> DatagramListener?
    func removeListener(_ listener: DatagramListener)
    /// Holds a datagram for a port that the called workload isn't known to serve. Later, the datagram is passed on if that
    /// workload has just opened the port, and is otherwise refused.
    func holdDatagramForUnservedEndpoint(_ bytes: ByteBuffer, from source: Endpoint, to destination: Endpoint)
    /// Sends the workload an ICMP port unreachable error for its datagram from `source` to `destination`.
    func sendPortUnreachable(source: Endpoint, destination: Endpoint)
}

/// A UDP association from one port of the workload, or of an outside client, to one port of a peer.
final class OutboundUDPAssociation: UDPAssociation {
    let handle: FlowHandle
    private let source: Endpoint
    /// The listener that received the first datagram of this UDP association. The reference is strong, because the association
    /// may still need the listener after `owner` has released the listener.
    private let listener: DatagramListener
    private unowned let owner: any UDPAssociationOwner
    private var link: (any StreamTransport)?
    private var stream = StreamID(number: 0)
    private var held: [ByteBuffer] = []
    /// The listeners for the callee's other ports that have replied, keyed by port.
    private var others: [UInt16: DatagramListener] = [:]
    /// The listener through which replies are currently delivered, or nil if none could be created for the replying port.
    private var answering: DatagramListener?
    private(set) var lastUse = MonotonicTime.current()
    private var isOver = false

    init(
        _ handle: FlowHandle, from source: Endpoint, on listener: DatagramListener,
        owner: any UDPAssociationOwner
    ) {
        self.handle = handle
        self.source = source
        self.listener = listener
        answering = listener
        self.owner = owner
    }

    func send(_ bytes: ByteBuffer, to port: UInt16) {
        guard !isOver else { return }
        lastUse = MonotonicTime.current()
        if let link {
            return link.writeDatagram(bytes, on: stream, port: others.isEmpty ? nil : port)
        }
        if held.count == Limits.waitingDatagramsMaximum { held.removeFirst() }
        // Copy the bytes, because a slice would retain the whole read buffer.
        held.append(ByteBuffer(bytes: bytes.readableBytesView))
    }

    func attachToStream(_ link: any StreamTransport, _ stream: StreamID) {
        guard !isOver else { return }
        self.link = link
        self.stream = stream
        for bytes in held { link.writeDatagram(bytes, on: stream, port: nil) }
        held = []
    }

    func receive(_ bytes: ByteBuffer) {}

    func receiveDatagram(_ bytes: ByteBuffer) {
        guard !isOver else { return }
        lastUse = MonotonicTime.current()
        answering?.sendReply(bytes, to: source)
    }

    func setDatagramPort(_ port: UInt16) {
        guard !isOver, port != listener.endpoint.port else {
            answering = listener
            return
        }
        answering = others[port]
        guard answering == nil, others.count < Limits.answeringPortsMaximum,
            let other = owner.findOrOpenListenerForReply(at: Endpoint(listener.endpoint.address, port))
        else { return }
        other.addCrossPortAssociation(self, from: source)
        others[port] = other
        answering = other
    }

    func flushReceivedPayload() {
        listener.flush()
        for other in others.values { other.flush() }
    }

    func receiveEndOfStream() { receiveReset(.finished) }

    func receiveReset(_ reason: CloseReason) {
        guard !isOver else { return }
        closeAndNotifyOwner(reason)
    }

    func streamDidBecomeWritable() {}

    func cut(reason: CloseReason) {
        guard !isOver else { return }
        close(reason)
    }

    func expire() {
        guard !isOver else { return }
        link?.resetStream(stream, .idle)
        closeAndNotifyOwner(.idle)
    }

    private func closeAndNotifyOwner(_ reason: CloseReason) {
        close(reason)
        owner.flowEnded(self, reason)
    }

    /// Closes the association. After a denial, the source's datagrams are dropped for a second, because they would only be denied
    /// again.
    private func close(_ reason: CloseReason) {
        // Flush explicitly, because the connection to the peer doesn't call `flushReceivedPayload` if the last frame that it read
        // closed the stream.
        flushReceivedPayload()
        isOver = true
        link = nil
        held = []
        for other in others.values { other.removeCrossPortAssociation(self, from: source) }
        others = [:]
        answering = nil
        let now = MonotonicTime.current()
        listener.handleAssociationEnd(
            handle, from: source, silencedUntil: reason.isPersistentDenial ? now + .seconds(1) : nil)
        if reason == .workloadRefused {
            owner.sendPortUnreachable(source: source, destination: listener.endpoint)
        }
    }
}

extension CloseReason {
    /// Whether an immediate retry would fail for the same reason.
    fileprivate var isPersistentDenial: Bool {
        switch self {
        case .policy, .expiry, .revocation, .lease, .limit, .protocolError, .untrusted, .lock, .freshness,
            .unrecorded:
            true
        case .finished, .workloadRefused, .workloadReset, .sessionLost, .unreachable, .shutdown, .idle,
            .duplicate:
            false
        }
    }
}
