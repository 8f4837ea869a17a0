import NIOCore
import Primitives
import SidecarProtocol

/// Relays HTTP/1 in the server's sidecar, moving bytes between an `HTTP1ConnectionStateMachine` and the pipes to the client and the program.
final class HTTP1ServerRelay: HTTPMessageRelay {
    private let caller: HTTPProcessStream
    private let program: HTTPProcessStream
    private let inspection: InboundHTTPContext
    private let exchange: HTTP1ConnectionStateMachine
    private var hasProgramEnded: Bool = false

    init(caller: HTTPProcessStream, program: HTTPProcessStream, _ inspection: InboundHTTPContext) {
        self.caller = caller
        self.program = program
        self.inspection = inspection
        exchange = HTTP1ConnectionStateMachine(inspection.grant)
    }

    /// The deadline for an incomplete request head. The program receives only complete heads, so its own timeout can't detect a
    /// slow client.
    var deadline: MonotonicTime? { exchange.headStartedAt.map { $0 + Limits.requestHeadTimeout } }

    var heldByteCount: Int { exchange.toCaller.readableBytes }

    func applyRequestPermissions(_ grant: HTTPRequestPermissions) {
        exchange.applyRequestPermissions(grant)
        guard exchange.callerEnding == .reset else { return }
        reportEvents()
        inspection.worker.send(.revoked(inspection.origin.id))
        caller.resetImmediately()
    }

    func run(at now: MonotonicTime) -> Bool {
        exchange.failIfHeadTimedOut(at: now)
        repeat { flush() } while !exchange.isClosed && readAvailableInput(at: now)
        if caller.hasReceivedEnd, !caller.hasInput {
            exchange.handleCallerEOF()
            flush()
        }
        let isOver: Bool =
            exchange.isClosed || caller.isReset || program.isReset || caller.isAtEnd && program.isAtEnd
        if isOver {
            exchange.stopAwaitingResponse()
            flush(isLast: true)
            if exchange.callerEnding == .reset || program.isReset { caller.flushAndReset() }
        }
        reportEvents()
        return !isOver
    }

    /// Passes available input to the exchange, and returns false if none can be read now. A pipe that was reset is drained
    /// regardless of backpressure, so that its data is delivered before the reset.
    private func readAvailableInput(at now: MonotonicTime) -> Bool {
        if program.hasInput, exchange.wantsProgramInput || program.isReset {
            program.consumeInput { exchange.receiveFromProgram($0, at: now) }
        } else if program.hasReceivedEnd, !program.hasInput, !hasProgramEnded {
            hasProgramEnded = true
            exchange.forwardProgramEOFToCaller()
        } else if caller.hasInput, exchange.wantsCallerInput || caller.isReset {
            caller.consumeInput { exchange.receiveFromCaller($0, at: now) }
        } else {
            return false
        }
        return true
    }

    private func flush(isLast: Bool = false) {
        if exchange.programEnding == .reset { program.resetImmediately() }
        if isLast || !program.isCongested {
            program.write(&exchange.toProgram)
            if exchange.programEnding == .finish { program.halfCloseAfterFlush() }
        }
        if isLast || !caller.isCongested {
            caller.write(&exchange.toCaller)
            if exchange.callerEnding == .finish { caller.halfCloseAfterFlush() }
        }
    }

    private func reportEvents() {
        guard !exchange.events.isEmpty else { return }
        for event in exchange.events { inspection.report(event) }
        exchange.events.removeAll(keepingCapacity: exchange.events.capacity <= 8)
    }
}
