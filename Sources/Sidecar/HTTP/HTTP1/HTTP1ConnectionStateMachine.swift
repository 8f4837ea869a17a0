// The HTTP/1 state machine of one connection between a caller and the program. It performs no I/O.
//
// Theory of operation
//
//       caller ──▶ parse ──▶ rules ──▶ re-encode ──▶ toProgram
//     toCaller ◀── the same bytes ◀── parse, to find each response's end ◀── program
//
//   One request is in progress at a time. Pipelined bytes wait in `backlog` until its response is complete. So each request is
//   checked against the rules in force when the program receives it, and mesh's own responses stay in order.

import NIOCore
import Primitives
import SidecarProtocol
import Workloads

final class HTTP1ConnectionStateMachine {

    /// How one side's connection is closed after its pending output has been sent.
    enum CloseMode { case finish, reset }

    private enum RequestState { case head, body, discardedBody, complete, tunnel, closed }
    private enum ResponseState { case idle, head, body, tunnel }

    // The pending output and events. `HTTP1ServerRelay` removes output once it is sent, and events once they are handled.
    var toProgram = ByteBuffer()
    var toCaller = ByteBuffer()
    var events: [RequestEvent] = []
    private(set) var callerEnding: CloseMode?
    private(set) var programEnding: CloseMode?
    /// When the first bytes of an incomplete request head arrived.
    private(set) var headStartedAt: MonotonicTime?

    private var grant: HTTPRequestPermissions
    private let requests = HTTP1Reader(.requests)
    private let responses = HTTP1ResponseReader()
    private var requestState: RequestState = .head
    private var responseState: ResponseState = .idle
    private var request: ForwardedRequest?
    private var rule: String = RequestDecision.noRule
    private var forwardedAt = MonotonicTime(nanoseconds: 0)
    private var isAwaitingContinue: Bool = false
    private var keepsAlive: Bool = true
    private var backlog = ByteBuffer()
    /// The incomplete response head, which is buffered so that mesh can still send its own response instead.
    private var responseHead = ByteBuffer()
    private var hasCallerEnded: Bool = false
    /// The final empty chunk that the program may still send after a chunked 204 or 304 response, although such a response has no
    /// body. See `HTTP1ResponseReader.mayHaveLateChunk`.
    private var lateChunk: ArraySlice<UInt8> = []

    init(_ grant: HTTPRequestPermissions) { self.grant = grant }

    /// Whether all further input is discarded.
    var isClosed: Bool { requestState == .closed }

    var wantsCallerInput: Bool {
        // Stop reading requests while responses that mesh itself generated are unsent. Otherwise such responses could pile up if
        // the client doesn't read.
        let mayRespond: Bool = requestState == .head || requestState == .discardedBody
        return toProgram.readableBytes == 0 && backlog.readableBytes < Limits.httpReadBytes
            && !(mayRespond && toCaller.readableBytes > 0)
    }

    var wantsProgramInput: Bool { toCaller.readableBytes == 0 }

    // MARK: Requests

    func receiveFromCaller(_ bytes: UnsafeRawBufferPointer, at now: MonotonicTime) {
        var input: UnsafeRawBufferPointer = bytes
        readRequests(&input, at: now)
        guard !input.isEmpty else { return }
        backlog.discardReadBytes()
        backlog.writeBytes(input)
    }

    func handleCallerEOF() {
        hasCallerEnded = true
        forwardCallerEOFIfBacklogIsEmpty()
    }

    private func forwardCallerEOFIfBacklogIsEmpty() {
        guard hasCallerEnded, backlog.readableBytes == 0 else { return }
        programEnding = programEnding ?? .finish
    }

    /// Parses and forwards requests from `input`, leaving only the bytes that must wait for the current response.
    private func readRequests(_ input: inout UnsafeRawBufferPointer, at now: MonotonicTime) {
        while requestState != .complete {
            if requestState == .tunnel || requestState == .closed {
                if requestState == .tunnel { toProgram.writeBytes(input) }
                input = UnsafeRawBufferPointer(start: nil, count: 0)
                return
            }
            let event: HTTP1Reader.Event = requests.read(&input)
            if requestState == .body { request?.writeBody(requests, to: &toProgram) }
            switch event {
            case .needsInput:
                if requests.isInHead, headStartedAt == nil { headStartedAt = now }
                return
            case .head: startRequest(at: now)
            case .end:
                if requestState == .body { request?.writeFinalChunk(requests, to: &toProgram) }
                requestState = .complete
                if responseState == .idle { finishRequest() }
            case .malformed: closeAfterError(response: .malformed(requests.problem))
            case .oversized: closeAfterError(response: .oversized)
            }
        }
    }

    private func startRequest(at now: MonotonicTime) {
        headStartedAt = nil
        let request: ForwardedRequest
        do { request = try ForwardedRequest(requests) } catch {
            return closeAfterError(response: .malformed(error.reason))
        }
        self.request = request
        keepsAlive = request.keepsAlive
        isAwaitingContinue = request.expectsContinue && request.hasBody
        switch grant.authorizeRequest(method: request.method, target: requests.target) {
        case .allowed(let rule, let objection):
            if let objection {
                events.append(RequestEvent(objection, of: request.method, requests.target, isEnforced: false))
            }
            self.rule = rule
            forwardedAt = now
            request.writeHead(requests, caller: grant.callerHeader, to: &toProgram)
            (requestState, responseState) = (.body, .head)
        case .refused(let refusal):
            recordRefusal(refusal, of: request)
            // Close the connection if the path is ambiguous or the client awaits 100 Continue. After a refusal, such a client may
            // or may not send its body.
            guard refusal != .ambiguousPath, !isAwaitingContinue else {
                return closeAfterError(response: .refused(refusal, caller: grant.caller))
            }
            writeErrorResponseToCaller(.refused(refusal, caller: grant.caller))
            requestState = .discardedBody
        }
    }

    /// Prepares for the next request, or closes the connection, once both the request and its response are complete.
    private func finishRequest() {
        request = nil
        rule = RequestDecision.noRule
        if keepsAlive { requestState = .head } else { close() }
    }

    // MARK: Responses

    func receiveFromProgram(_ bytes: UnsafeRawBufferPointer, at now: MonotonicTime) {
        var input: UnsafeRawBufferPointer = bytes
        forwardLateTerminatingChunk(from: &input)
        while responseState == .head || responseState == .body {
            let before: UnsafeRawBufferPointer = input
            let event: HTTP1Reader.Event = responses.read(&input)
            guard event != .malformed else {
                return closeAfterError(response: .badResponse(responses.problem))
            }
            let consumed = UnsafeRawBufferPointer(rebasing: before[..<(before.count - input.count)])
            if responseState == .body {
                toCaller.writeBytes(consumed)
            } else {
                responseHead.writeBytes(consumed)
            }
            if event == .needsInput { return }
            if event == .head { startResponse(at: now) } else if responseState == .body { finishResponse() }
        }
        forwardLateTerminatingChunk(from: &input)
        if responseState == .tunnel {
            toCaller.writeBytes(input)
        } else if !input.allSatisfy({ $0 == 0x0D || $0 == 0x0A }) {
            // The program has sent data that isn't a response to any request that mesh has seen. Close the connection, because no
            // HTTP rule has authorized that exchange.
            close()
            programEnding = programEnding ?? .finish
        }
        readPipelinedRequests(at: now)
    }

    private func forwardLateTerminatingChunk(from input: inout UnsafeRawBufferPointer) {
        while !lateChunk.isEmpty, let byte = input.first {
            guard lateChunk.popFirst() == byte else {
                lateChunk = []
                return
            }
            toCaller.writeInteger(byte)
            input = UnsafeRawBufferPointer(rebasing: input[1...])
        }
    }

    private func startResponse(at now: MonotonicTime) {
        let status: Int = responses.status
        guard status != 101 || request?.isWebSocket == true else {
            return closeAfterError(
                response: .badResponse("it switches protocols, although the request asked for no WebSocket"))
        }
        if request?.method == "HEAD" { responses.skipBody() }
        if status >= 200, request?.isCutShort == true, responses.keepsAlive,
            let line = responseHead.readSlice(length: responses.statusLineEnd)
        {
            // Add `Connection: close`, or the client would send its next request on the closed connection.
            toCaller.writeImmutableBuffer(line)
            toCaller.writeStaticString("Connection: close\r\n")
        }
        toCaller.writeBuffer(&responseHead)
        responseHead.discardReadBytesAndShrink()
        if status == 100 { isAwaitingContinue = false }
        guard status >= 200 || status == 101 else { return }
        events.append(.counted(rule: rule, RequestOutcome(status: status), latency: now - forwardedAt))
        if status == 101 {
            (requestState, responseState) = (.tunnel, .tunnel)
        } else {
            keepsAlive = keepsAlive && responses.keepsAlive
            responseState = .body
        }
    }

    private func finishResponse() {
        responseState = .idle
        if responses.mayHaveLateChunk { lateChunk = Array("0\r\n\r\n".utf8)[...] }
        if requestState == .complete {
            finishRequest()
        } else if isAwaitingContinue {
            // Close the connection, because the program has declined the request body and might parse that body as the next request.
            close()
            programEnding = programEnding ?? .finish
        }
    }

    private func readPipelinedRequests(at now: MonotonicTime) {
        guard backlog.readableBytes > 0 else { return }
        var waiting: ByteBuffer = backlog
        waiting.readWithUnsafeReadableBytes { bytes in
            var input: UnsafeRawBufferPointer = bytes
            readRequests(&input, at: now)
            return bytes.count - input.count
        }
        backlog = waiting.readableBytes > 0 ? waiting : ByteBuffer()
        forwardCallerEOFIfBacklogIsEmpty()
    }

    /// Forwards the program's FIN to the client. No 502 is generated, because clients retry a request if their idle connection
    /// was just closed.
    func forwardProgramEOFToCaller() {
        stopAwaitingResponse()
        keepsAlive = false
        callerEnding = callerEnding ?? .finish
        // Keep forwarding a body or tunnel, because a program that has only half-closed may still be reading.
        if requestState != .body, requestState != .tunnel { close() }
    }

    /// Counts the current request as aborted if its response hasn't started.
    func stopAwaitingResponse() {
        if responseState == .head { events.append(.counted(rule: rule, .aborted, latency: nil)) }
        responseState = .idle
    }

    // MARK: Refusals

    /// Applies new authorization rules, including to the request in progress.
    func applyRequestPermissions(_ grant: HTTPRequestPermissions) {
        self.grant = grant
        guard let request, requestState != .discardedBody,
            case .refused(let refusal) = grant.authorizeRequest(
                method: request.method, target: requests.target)
        else { return }
        recordRefusal(refusal, of: request)
        rule = RequestDecision.noRule
        closeAfterError(response: .refused(refusal, caller: grant.caller))
    }

    func failIfHeadTimedOut(at now: MonotonicTime) {
        if let headStartedAt, now - headStartedAt >= Limits.requestHeadTimeout {
            closeAfterError(response: .timeout)
        }
    }

    private func recordRefusal(_ refusal: RequestRefusalReason, of request: ForwardedRequest) {
        events.append(
            RequestEvent(refusal, of: request.method, requests.target))
    }

    private func writeErrorResponseToCaller(_ response: ProxyErrorResponse) {
        response.write(to: &toCaller, hasBody: request?.method != "HEAD", keepsAlive: keepsAlive)
        events.append(.counted(rule: rule, response.outcome, latency: nil))
    }

    /// Closes the connection after an error. A side that has received part of a message gets a reset, so that the part isn't
    /// mistaken for a complete message.
    private func closeAfterError(response: ProxyErrorResponse) {
        if let failure = response.failure {
            events.append(
                RequestEvent(failure, of: requests.method, requests.isTargetComplete ? requests.target : []))
        }
        keepsAlive = false
        let isForwarded: Bool = requestState != .head && requestState != .discardedBody
        if requestState == .head || responseState == .head {
            writeErrorResponseToCaller(response)
        } else if isForwarded {
            callerEnding = .reset
        }
        programEnding = isForwarded ? .reset : .finish
        if isForwarded { toProgram = ByteBuffer() }
        close()
    }

    private func close() {
        (requestState, responseState) = (.closed, .idle)
        request = nil
        headStartedAt = nil
        backlog = ByteBuffer()
        callerEnding = callerEnding ?? .finish
        forwardCallerEOFIfBacklogIsEmpty()
    }
}

extension Limits {
    /// The maximum size of one read from a stream in the HTTP process. An HTTP/1 connection also stops reading pipelined requests
    /// once this many bytes are waiting.
    static let httpReadBytes: Int = 64 << 10
}
