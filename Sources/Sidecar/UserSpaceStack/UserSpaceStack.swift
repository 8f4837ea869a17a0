// The `mesh-sidecar userland-stack` process, which runs the user-space network stack on the workload's frames.
//
// Theory of operation
//
//   The sidecar has it started on demand, with a socket to the sidecar as descriptor 3 and the TAP as descriptor 4.
//   Before reading from either, it enters a sandbox: an empty root, a user namespace without capabilities, and a seccomp filter
//   without open, exec or ptrace. It holds no key. It stays in the host's network namespace, because libslirp opens the allowed
//   egress connections.
//
//   A single thread works in rounds. libslirp lists its sockets; epoll waits for them, the TAP and the sidecar's socket; then
//   libslirp serves its sockets, and a bounded number of frames and commands are processed. `StackPacketFilter`, which does no I/O,
//   filters every frame, and its effects are performed here. A socket that libslirp opens while processing a frame belongs to
//   that frame's flow. That is how a connection that arrives at this process's Unix socket, without an address, gets its
//   four-tuple.
//
//   Back-pressure: no frame is read while the sidecar's socket or the TAP is full, so the queues here normally hold only what one
//   round can add. The workload's kernel then queues and drops packets.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SidecarLogic
import SystemIO
import Transport
import Workloads

package final class UserSpaceStack {
    var gate: StackPacketFilter
    let meshRange: VirtualAddressRange
    private var tap: TAPDevice
    private var channel: UserSpaceStackChannel
    private let listener: Int32
    private let epoll: Int32
    private var slirp: SlirpStack?
    /// The flow of each of libslirp's sockets.
    private(set) var flows: [Int32: StackFlowKey] = [:]
    private(set) var sockets: [StackFlowKey: Int32] = [:]
    /// The flow of the frame that libslirp is currently processing, and whether it has opened a socket for it.
    private var current: (flow: StackFlowKey?, hasOpened: Bool) = (nil, false)
    /// The frames to feed to libslirp once it has returned from the current call.
    private var injections: [[UInt8]] = []
    /// The unhandled epoll events that report an error or a hang-up on one of libslirp's sockets.
    private var closed: [mesh_readiness] = []
    private var ready = [mesh_readiness](repeating: mesh_readiness(), count: 128)
    /// A reusable array for the actions that the packet filter returns.
    private var spareEffects: [StackPacketFilter.PacketAction] = []
    /// Whether the sidecar has sent the `settle` command, and is waiting to hear that all of the workload's frames have been processed.
    private var isSettling = false
    /// Whether to tell the sidecar, at the start of the next loop iteration, how much data for destinations outside the mesh is
    /// still unsent. Set once all frames have been processed after the sidecar's `settle` command.
    var isBacklogDue = false
    private var isEnded = false
    /// Whether any socket has been opened since memory was last returned to the system.
    private var mayHoldMemory = true
    private var churn = SocketCloseRateTracker()
    private var failureAt = MonotonicTime(nanoseconds: 0)

    var isTAPBlocked: Bool { tap.isBlocked }

    private static let framesAtOnce = 64
    /// The maximum number of the sidecar's commands handled per loop iteration. This is more than the sidecar can queue, so that
    /// a reset command that has arrived is handled before its connection's socket is seen to close.
    private static let commandsAtOnce = 2 * Limits.stackQueueMaximum

    /// Creates the stack. `listener` is the Unix socket that receives libslirp's connections to the virtual IPs of other
    /// workloads. `listener` is -1 if `datapath` is `veth`.
    init?(
        _ library: SlirpLibrary, own: IPv4Address, hardware: HardwareAddress,
        datapath: WorkloadConfiguration.Datapath,
        flowsMaximum: Int, channel: Int32, tap: Int32, listener: Int32
    ) {
        gate = StackPacketFilter(
            StackPacketFilter.Configuration(
                own: own, hardware: hardware, datapath: datapath, flowsMaximum: flowsMaximum,
                scope: { UserSpaceStack.scope(of: $0) }))
        self.channel = UserSpaceStackChannel(descriptor: channel)
        self.tap = TAPDevice(descriptor: tap)
        self.listener = listener
        meshRange = VirtualAddressRange(containing: own.number)
        epoll = mesh_epoll_create()
        slirp = SlirpStack(
            library, range: meshRange, poll: SlirpEpollAdapter(epoll: epoll), delegate: self)
        guard slirp != nil, epoll >= 0 else { return nil }
    }

    /// Runs the stack until the sidecar closes its socket, or until a message from the sidecar can't be read.
    package func run() {
        guard let slirp else { return }
        setEpollInterest(for: channel.descriptor, writing: false, isRegistered: false)
        setEpollInterest(for: tap.descriptor, writing: false, isRegistered: false)
        feedFrame(gate.gratuitousARP, to: slirp, flow: nil)
        sendReportToSidecar(.ready)
        while !isEnded { runEventLoopIteration(slirp) }
        channel.closeAndDiscardQueue()
    }

    private func runEventLoopIteration(_ slirp: SlirpStack) {
        var reviewPause: Int32?
        let timeLimit: Int32 = pollTimeout(
            forSlirpTimeout: slirp.registerSocketsForPolling { reviewPause = reportSocketQueuesToGate(slirp) }
        )
        let pause: Int32 = reviewPause.map { timeLimit < 0 ? $0 : min($0, timeLimit) } ?? timeLimit
        let count = mesh_epoll_ready(epoll, &ready, Int32(ready.count), pause)
        if count == 0, reviewPause == nil, isIdle, mayHoldMemory {
            mayHoldMemory = false
            mesh_return_memory()
        }
        var readsFrames = false
        // If epoll filled the whole `ready` array, an event for the sidecar's socket may not have fitted. Read that socket anyway.
        var readsCommands = count == ready.count
        for index in 0..<Int(max(0, count)) {
            let event = ready[index]
            switch event.descriptor {
            case tap.descriptor: readsFrames = true
            case channel.descriptor: readsCommands = true
            default:
                slirp.poll.recordReadyEvents(descriptor: event.descriptor, epollEvents: event.events)
                if event.events & UInt32(MESH_READY_ERR | MESH_READY_HUP) != 0 { closed.append(event) }
            }
        }
        let wasBlocked = (tap.isBlocked, channel.isBlocked)
        if tap.isBlocked { tap.flush() }
        if channel.isBlocked { channel.sendQueuedPackets() }
        // Handle commands before libslirp reads its sockets, so that a reset command precedes the EOF of its connection.
        if readsCommands { processCommands(slirp) }
        for event in closed {
            handleSocketHangUp(event.descriptor, hasError: event.events & UInt32(MESH_READY_ERR) != 0, slirp)
        }
        closed.removeAll(keepingCapacity: true)
        // Call libslirp even if nothing is ready. The call advances libslirp's clock, which must be current for the next frames.
        slirp.runTimers(andHandleSockets: !tap.isBlocked)
        feedQueuedFrames(slirp)
        if readsFrames || isSettling { processFrames(slirp) }
        let now = MonotonicTime.current()
        if let deadline = gate.nextDeadline, deadline <= now {
            updateGateAndPerformEffects(slirp) { $0.tick(at: now, effects: &$1) }
        }
        if wasBlocked.0 != tap.isBlocked || wasBlocked.1 != channel.isBlocked { updateEpollInterest() }
        switch churn.pollHighCloseRateChange(at: now) {
        case true?: mesh_reuse_large_buffers()
        case false?:
            mesh_map_large_buffers()
            mesh_return_memory()
        case nil: break
        }
    }

    private var isIdle: Bool { gate.socketCount == 0 && !gate.hasOpeningConnections }

    /// Returns the poll timeout in milliseconds. libslirp's one-second timeout is ignored while there are no connections, except
    /// for a single wakeup to release memory.
    private func pollTimeout(forSlirpTimeout timeout: UInt32) -> Int32 {
        var wait = !isIdle ? Int64(timeout) : mayHoldMemory ? 1000 : .max
        if let deadline = gate.nextDeadline {
            let left = (deadline - MonotonicTime.current()).milliseconds
            wait = min(wait, Int64(clamping: left) + 1)
        }
        return wait == .max ? -1 : Int32(clamping: wait)
    }

    // MARK: Waiting

    private func setEpollInterest(
        for descriptor: Int32, writing: Bool, isRegistered isKnown: Bool, reading: Bool = true
    ) {
        var events: UInt32 = 0
        if reading { events |= UInt32(MESH_READY_IN) }
        if writing { events |= UInt32(MESH_READY_OUT) }
        // An empty event mask would unregister the descriptor, so ask for error events when neither reading nor writing is
        // wanted. epoll reports hang-ups regardless of the mask.
        _ = mesh_epoll_want(epoll, descriptor, events == 0 ? UInt32(MESH_READY_ERR) : events, isKnown ? 1 : 0)
    }

    /// Updates which events epoll reports for the TAP device and the sidecar's socket. Reading frames is paused while either has
    /// queued output.
    private func updateEpollInterest() {
        setEpollInterest(for: channel.descriptor, writing: channel.isBlocked, isRegistered: true)
        setEpollInterest(
            for: tap.descriptor, writing: tap.isBlocked, isRegistered: true,
            reading: !tap.isBlocked && !channel.isBlocked)
    }

    // MARK: Frames

    private func processFrames(_ slirp: SlirpStack) {
        tap.delayAcknowledgements()
        defer { tap.flushDelayedAcks() }
        for _ in 0..<UserSpaceStack.framesAtOnce {
            guard !channel.isBlocked, !tap.isBlocked else { return }
            guard let frame = tap.read() else {
                if isSettling { isBacklogDue = true }
                isSettling = false
                return
            }
            filterAndHandleWorkloadFrame(frame, slirp, hasReadCommands: false)
            feedQueuedFrames(slirp)
        }
    }

    private func filterAndHandleWorkloadFrame(
        _ frame: UnsafeRawBufferPointer, _ slirp: SlirpStack, hasReadCommands hasHeard: Bool
    ) {
        var effects = takeReusableEffectsBuffer()
        gate.filterWorkloadFrame(
            frame.bytes, at: .current(), hasReadSidecarCommands: hasHeard, effects: &effects)
        for effect in effects { perform(effect, slirp, received: frame) }
        recycleEffectsArray(&effects)
    }

    /// Returns an empty effects array that reuses earlier storage, so that handling a frame doesn't allocate.
    private func takeReusableEffectsBuffer() -> [StackPacketFilter.PacketAction] {
        defer { spareEffects = [] }
        return spareEffects
    }

    private func recycleEffectsArray(_ effects: inout [StackPacketFilter.PacketAction]) {
        effects.removeAll(keepingCapacity: true)
        swap(&spareEffects, &effects)
    }

    /// Passes the packet filter to `decide`, and performs the actions that `decide` produces.
    func updateGateAndPerformEffects(
        _ slirp: SlirpStack,
        _ decide: (inout StackPacketFilter, inout [StackPacketFilter.PacketAction]) -> Void
    ) {
        var effects: [StackPacketFilter.PacketAction] = []
        decide(&gate, &effects)
        for effect in effects { perform(effect, slirp, received: nil) }
        feedQueuedFrames(slirp)
    }

    private func perform(
        _ effect: StackPacketFilter.PacketAction, _ slirp: SlirpStack, received: UnsafeRawBufferPointer?
    ) {
        switch effect {
        case .input(let flow):
            if let received { feedFrame(received, to: slirp, flow: flow) }
        case .open(let flow):
            guard let received else { return }
            feedFrame(received, to: slirp, flow: flow)
            if !current.hasOpened {
                let now = MonotonicTime.current()
                updateGateAndPerformEffects(slirp) { $0.handleSocketOpenFailure(flow, at: now, effects: &$1) }
            }
        case .inject(let frame, let flow): feedFrame(frame, to: slirp, flow: flow)
        case .forward(let endpoint):
            slirp.redirectConnections(to: endpoint, toUnixSocket: "/" + UserSpaceStack.socketName)
        case .closeInOrder(let flow): if let socket = sockets[flow] { Socket.setResetOnClose(socket, false) }
        case .transmit(let frame): frame.withUnsafeBytes { tap.write($0) }
        case .report(let report): self.sendReportToSidecar(report)
        case .hearSidecar:
            processCommands(slirp)
            if let received { filterAndHandleWorkloadFrame(received, slirp, hasReadCommands: true) }
        }
    }

    func feedFrame(_ frame: [UInt8], to slirp: SlirpStack, flow: StackFlowKey?) {
        frame.withUnsafeBytes { feedFrame($0, to: slirp, flow: flow) }
    }

    private func feedFrame(_ frame: UnsafeRawBufferPointer, to slirp: SlirpStack, flow: StackFlowKey?) {
        current = (flow, false)
        slirp.inputFrame(frame)
        current.flow = nil
    }

    /// Passes the queued TCP resets to libslirp. Each reset answers a frame that libslirp sent earlier.
    private func feedQueuedFrames(_ slirp: SlirpStack) {
        while let frame = injections.popLast() { feedFrame(frame, to: slirp, flow: nil) }
    }

    // MARK: Communicating with the sidecar

    private func processCommands(_ slirp: SlirpStack) {
        for _ in 0..<UserSpaceStack.commandsAtOnce {
            switch channel.receive() {
            case .nothing: return
            case .end:
                isEnded = true
                return
            case .message(let bytes, let flow):
                if flow >= 0 { close(flow) }
                do throws(UserSpaceStackMessageError) {
                    process(try UserSpaceStackCommand(bytes), slirp)
                } catch {
                    UserSpaceStack.log("the sidecar sent an unreadable message: \(error)")
                    isEnded = true
                    return
                }
            }
        }
    }

    private func process(_ command: UserSpaceStackCommand, _ slirp: SlirpStack) {
        let now = MonotonicTime.current()
        switch command {
        case .answer(let id, let answer):
            updateGateAndPerformEffects(slirp) { $0.handleSidecarAnswer(id, answer, at: now, effects: &$1) }
        case .serve(let endpoint): gate.preauthorizeConnections(to: endpoint)
        case .withdraw(let endpoint): gate.removePreauthorization(endpoint)
        case .datagram(let tuple, let data):
            updateGateAndPerformEffects(slirp) { $0.deliverDatagramToWorkload(tuple, data, effects: &$1) }
        case .unreachable(let tuple):
            updateGateAndPerformEffects(slirp) { $0.sendPortUnreachable(tuple, effects: &$1) }
        case .reset(let tuple): updateGateAndPerformEffects(slirp) { $0.resetConnection(tuple, effects: &$1) }
        case .resetAfterData(let tuple): gate.scheduleResetAfterPendingData(tuple, at: now)
        case .finish(let tuple): updateGateAndPerformEffects(slirp) { $0.handlePeerFIN(tuple, effects: &$1) }
        case .exchangeEnds: gate.exchangesEnds = true
        case .abandon: resetAllEgressConnections(slirp)
        case .revoke(let endpoint, let flowProtocol):
            updateGateAndPerformEffects(slirp) {
                $0.revokeEgress(endpoint, flowProtocol, at: now, effects: &$1)
            }
        case .allow(let endpoint, let flowProtocol, let until):
            guard passesDNSRebindingCheck(for: endpoint.address, allowedUntil: until),
                gate.allowEgress(endpoint, flowProtocol, until: until, at: now)
            else { return UserSpaceStack.log("cannot allow egress to \(endpoint)") }
        case .revokeRange(let range):
            updateGateAndPerformEffects(slirp) { $0.revokeEgress(range, at: now, effects: &$1) }
        case .settle: isSettling = true
        case .disown(let tuple):
            updateGateAndPerformEffects(slirp) { $0.resetOrphanedConnection(tuple, effects: &$1) }
        case .allowRange(let range, let until):
            let address = range.addresses.singleAddress?.v4.map(IPv4Address.init(number:))
            guard address.map({ passesDNSRebindingCheck(for: $0, allowedUntil: until) }) ?? true,
                gate.allowEgress(range, until: until, at: now)
            else { return UserSpaceStack.log("cannot allow egress to \(range)") }
        }
    }

    /// Returns the scope of `address`. An address of unknown scope counts as this host's, so that no rule for a whole network
    /// allows it.
    private static func scope(of address: IPv4Address) -> AddressScope {
        switch mesh_address_place(address.number.bigEndian) {
        case Int32(MESH_PLACE_ELSEWHERE): .elsewhere
        case Int32(MESH_PLACE_LINK): .link
        default: .host
        }
    }

    /// Returns false if `address` belongs to this host and is allowed only for a limited time. Time-limited permissions normally
    /// come from DNS answers, and the owner of a name could point the name at this host.
    private func passesDNSRebindingCheck(for address: IPv4Address, allowedUntil until: MonotonicTime?) -> Bool
    {
        until == nil || mesh_is_own_address(address.number.bigEndian) == 0
    }

    func sendReportToSidecar(_ report: UserSpaceStackReport, flowSocket flow: Int32 = -1) {
        // The report is dropped, much like a lost packet, if the queue to the sidecar is full. A full queue means that the
        // sidecar hasn't read for a long time.
        _ = channel.sendOrQueue(UserSpaceStackChannel.OutgoingPacket(bytes: report.encoded(), flow: flow))
        if channel.isBlocked { updateEpollInterest() }
    }

    private func acceptAndPassSocketToSidecar(_ id: UserSpaceStackConnectionID, _ flow: StackFlowKey) {
        let accepted = mesh_accept_own(listener)
        guard accepted >= 0 else {
            return UserSpaceStack.log("can't accept the connection to \(flow.destination): error \(errno)")
        }
        sendReportToSidecar(.flow(id, gate.addressFourTuple(of: flow)), flowSocket: accepted)
    }

    // MARK: Socket name and logging

    static let socketName = "flows"

    static func log(_ text: String) {
        let line = Array("user-space stack: \(text)\n".utf8)
        _ = write(2, line, line.count)
    }
}

extension UserSpaceStack: SlirpDelegate {
    func slirpDidEmitFrame(_ frame: UnsafeRawBufferPointer) {
        let verdict: StackPacketFilter.FrameVerdict = gate.filterFrameToWorkload(frame.bytes, at: .current())
        {
            flow, count in
            hasSlirpReadAllDataBeforeFIN(on: flow, byteCount: count)
        }
        switch verdict {
        case .pass: tap.write(frame)
        case .replace(let other): other.withUnsafeBytes { tap.write($0) }
        case .drop: break
        case .answer(let reset): injections.append(reset)
        }
    }

    func slirpDidOpenSocket(_ descriptor: Int32) {
        if let flow = current.flow {
            flows[descriptor] = flow
            sockets[flow] = descriptor
            if isEgressTCPFlow(flow) { Socket.setResetOnClose(descriptor) }
        }
        current.hasOpened = true
        mayHoldMemory = true
        var effects: [StackPacketFilter.PacketAction] = []
        let question = gate.handleSocketOpened(current.flow, at: .current(), effects: &effects)
        for case .report(let report) in effects { self.sendReportToSidecar(report) }
        guard let question, let flow = current.flow else { return }
        acceptAndPassSocketToSidecar(question, flow)
    }

    func slirpWillCloseSocket(_ descriptor: Int32) {
        churn.recordClose()
        let flow = flows.removeValue(forKey: descriptor)
        if let flow, sockets[flow] == descriptor { sockets[flow] = nil }
        if let flow, isEgressTCPFlow(flow), gate.closeCause(of: flow) != .finished {
            Socket.setResetOnClose(descriptor)
        }
        var effects: [StackPacketFilter.PacketAction] = []
        gate.handleSocketClosed(flow, at: .current(), effects: &effects)
        for case .report(let report) in effects { self.sendReportToSidecar(report) }
    }

    func slirpDidReportError(_ message: String) {
        // Log at most one line per second, because the workload controls how often libslirp reports errors.
        let now = MonotonicTime.current()
        guard now - failureAt >= .seconds(1) else { return }
        failureAt = now
        UserSpaceStack.log("libslirp: \(message)")
    }
}
