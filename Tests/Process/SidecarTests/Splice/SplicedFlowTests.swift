import Glibc
import NIOCore
import NIOPosix
import Primitives
import SystemIO
import Testing
import Transport

@testable import Identity
@testable import Sidecar
@testable import SidecarProtocol
@testable import Workloads

@Suite("A connection that the caller's sidecar lends")
struct SplicedFlowTests {
    @Test("bytes and ends pass in both directions, and both sidecars count the same")
    func passing() async throws {
        try await withPair { pair in
            pair.caller.send("hello")
            #expect(pair.callee.receive(5) == "hello")
            pair.callee.send("wonderful world")
            #expect(pair.caller.receive(15) == "wonderful world")
            pair.caller.shutDownOutput()
            #expect(pair.callee.receive(1) == "")
            pair.callee.send("more")
            #expect(pair.caller.receive(4) == "more")
            #expect(await pair.run { $0.calleeEnd == nil && $0.callerEnd == nil })
            pair.callee.close()
            #expect(pair.caller.receive(1) == "")
            #expect(await pair.eventually { $0.calleeEnd == .finished && $0.callerEnd == .finished })
            #expect(await pair.run { [$0.lent.bytesSent, $0.lent.bytesReceived] } == [5, 19])
            #expect(await pair.run { [$0.permit.bytesReceived, $0.permit.bytesSent] } == [5, 19])
            #expect(await pair.run { $0.lent.answerLatency != nil })
        }
    }

    @Test(
        "a program's last bytes arrive before its end or its reset, if both are read in one turn",
        arguments: [true, false])
    func lastBytes(isReset: Bool) async throws {
        try await withPair(isJoined: false) { pair in
            pair.callee.send("goodbye")
            if isReset { pair.callee.abort() } else { pair.callee.shutDownOutput() }
            await pair.run { $0.lend() }
            #expect(pair.caller.receive(7) == "goodbye")
            if isReset {
                #expect(pair.caller.receiveError() == ECONNRESET)
            } else {
                #expect(pair.caller.receive(1) == "")
                pair.caller.send("late")
                #expect(pair.callee.receive(4) == "late")
            }
        }
    }

    @Test("a callee's early bytes are delivered once the caller's socket has been lent")
    func calleeFirst() async throws {
        try await withPair(isJoined: false) { pair in
            pair.callee.send("220 ready")
            #expect(await pair.run { $0.permit.bytesSent } == 0)
            await pair.run { $0.lend() }
            #expect(pair.caller.receive(9) == "220 ready")
        }
    }

    @Test("what a caller has said before its connection comes arrives, however much it is")
    func muchBefore() async throws {
        try await withPair(isJoined: false) { pair in
            let total = 24 << 20
            let sender = pair.caller.sendInBackground(byteCount: total)
            usleep(50_000)
            let firstTurn = await pair.run {
                $0.lend()
                return $0.permit.bytesReceived
            }
            #expect(firstTurn <= SocketEventDispatcher.turnBytes, "other connections have their turns")
            #expect(pair.callee.receive(total).utf8.count == total)
            sender.wait()
        }
    }

    @Test(
        "a reset by either program reaches the other, and both sidecars record a workload reset",
        arguments: [true, false])
    func resetByProgram(isCaller: Bool) async throws {
        try await withPair { pair in
            pair.caller.send("hello")
            #expect(pair.callee.receive(5) == "hello")
            (isCaller ? pair.caller : pair.callee).abort()
            #expect((isCaller ? pair.callee : pair.caller).receiveError() == ECONNRESET)
            #expect(
                await pair.eventually { $0.calleeEnd == .workloadReset && $0.callerEnd == .workloadReset })
            #expect(await pair.run { $0.lent.bytesSent } == 5)
        }
    }

    @Test("a cut by the caller's sidecar resets both programs, and the callee's sidecar waits for the reason")
    func cutByCaller() async throws {
        try await withPair { pair in
            await pair.run { $0.lent.cut(reason: .policy) }
            #expect(pair.caller.receiveError() == ECONNRESET)
            #expect(pair.callee.receiveError() == ECONNRESET)
            #expect(await pair.run { $0.calleeEnd } == nil)
            await pair.run { $0.spliced.receiveReset(.policy) }
            #expect(await pair.run { $0.calleeEnd } == .policy)
        }
    }

    @Test("the callee's sidecar moves nothing without a permit")
    func revoked() async throws {
        try await withPair { pair in
            await pair.run { $0.permit.revoke() }
            pair.caller.send("hello")
            #expect(pair.caller.receiveError() == ECONNRESET)
            #expect(pair.callee.receiveError() == ECONNRESET)
            #expect(await pair.eventually { $0.calleeEnd == .policy && $0.callerEnd == .policy })
        }
    }

    @Test("both programs are reset when the caller's sidecar dies")
    func callerDied() async throws {
        try await withPair { pair in
            await pair.run {
                // As the kernel would close it.
                dup2(STDIN_FILENO, $0.lent.socket)
                $0.spliced.receiveReset(.sessionLost)
            }
            #expect(pair.caller.receiveError() == ECONNRESET)
            #expect(pair.callee.receiveError() == ECONNRESET)
        }
    }

    @Test("many bytes arrive whole, both ways at once, however slowly they are read")
    func bulk() async throws {
        try await withPair { pair in
            let total = 24 << 20
            let senders = [pair.caller, pair.callee].map { $0.sendInBackground(byteCount: total) }
            for reader in [pair.callee, pair.caller] {
                usleep(20_000)
                #expect(reader.receive(total).utf8.count == total)
            }
            for sender in senders { sender.wait() }
            #expect(await pair.run { $0.lent.bytesSent } == UInt64(total))
        }
    }

    private func withPair(isJoined: Bool = true, _ body: (LentPair) async throws -> Void) async throws {
        let pair = try await LentPair()
        if isJoined { await pair.run { $0.lend() } }
        do { try await body(pair) } catch {
            await pair.end()
            throw error
        }
        await pair.end()
    }
}

/// Both sidecars' sides of one flow, on one event loop.
private final class LentState {
    let events: SocketEventDispatcher
    let permit: FlowPermit
    private(set) var lent: PassedSocketFlow!
    private(set) var spliced: SplicedFlow!
    private let caller = Owner()
    private let callee = Owner()
    private let link = Link()
    var callerEnd: CloseReason? { caller.ended }
    var calleeEnd: CloseReason? { callee.ended }

    private final class Owner: FlowHandlerOwner {
        var ended: CloseReason?
        func flowEnded(_ flow: any WorkloadFlowHandler, _ reason: CloseReason) { ended = reason }
    }

    /// Tells the caller's side what the callee's says.
    private final class Link: StreamTransport {
        weak var lent: PassedSocketFlow?
        func write(_ bytes: ByteBuffer, on stream: StreamID) -> Bool { true }
        func writeDatagram(_ bytes: ByteBuffer, on stream: StreamID, port: UInt16?) {}
        func finishSending(on stream: StreamID) {}
        func reportConsumedBytes(_ count: Int, on stream: StreamID) {}
        func isStreamAccepted(_ stream: StreamID) -> Bool { true }
        func queuedByteCount(on stream: StreamID) -> Int { 0 }
        var finishesStreams: Bool { true }
        func resetStream(_ stream: StreamID, _ reason: CloseReason) { lent?.receiveReset(reason) }
        func send(_ frame: ControlFrame) {
            if case .account(_, let account) = frame { lent?.handlePassedSocketReport(account) }
        }
    }

    init(_ client: Int32, _ program: Int32, on loop: any EventLoop) throws {
        events = try SocketEventDispatcher(eventLoop: loop)
        let web = try WorkloadName(namespace: "default", name: "web")
        let gate = DecisionEpochCounter(clock: { Now.current().monotonic })
        permit = try #require(
            Authorizer(configuration: WorkloadConfiguration(workload: web), gate: gate)
                .makeFlowPermit(for: .allow("a test")))
        for socket in [client, program] { Socket.setResetOnClose(socket) }
        lent = PassedSocketFlow(client, handle: FlowHandle(number: 1), owner: caller)
        spliced = SplicedFlow(
            program, handle: FlowHandle(number: 2), permit: permit, owner: callee, events: events)
        link.lent = lent
        spliced.attachToStream(link, StreamID(number: 1))
    }

    func lend() { spliced.receiveSocket(dup(lent.socket)) }
}

private struct LentPair {
    let caller: WorkloadSocket
    let callee: WorkloadSocket
    private let state: OnLoop<LentState>

    init() async throws {
        let (client, callerEnd) = try WorkloadSocket.pair()
        let (program, calleeEnd) = try WorkloadSocket.pair()
        caller = WorkloadSocket(callerEnd)
        callee = WorkloadSocket(calleeEnd)
        state = try await OnLoop { try LentState(client, program, on: $0) }
    }

    @discardableResult
    func run<Result: Sendable>(_ body: @escaping @Sendable (LentState) -> Result) async -> Result {
        await state.run(body)
    }

    func eventually(_ condition: @escaping @Sendable (LentState) -> Bool) async -> Bool {
        await state.eventually(condition)
    }

    func end() async {
        caller.close()
        callee.close()
        await run { $0.events.stopDispatching() }
        await state.end()
    }
}
