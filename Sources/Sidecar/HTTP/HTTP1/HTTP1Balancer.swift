// Load-balances the HTTP/1 requests of one connection across callee instances, in the client's sidecar.
//
// Theory of operation
//
//   Requests and responses pass through unchanged, and are parsed only to find where they end. One request is in progress at a
//   time. A WebSocket, a connection's final response, a syntax error or a failure that isn't retried turns the connection into a
//   tunnel to its current instance. The callee then responds as it would without balancing, so this relay never generates
//   responses.

import NIOCore
import Primitives
import SidecarProtocol
import Workloads

final class HTTP1Balancer: HTTPMessageRelay {
    private enum MessagePhase { case head, body, complete }

    private let pool: UpstreamPool
    private let caller: HTTPProcessStream
    private let requests = HTTP1Reader(.requestBoundaries)
    private let responses = HTTP1ResponseReader()
    /// The connection to the instance that is handling the current request, or nil between requests.
    private var upstream: UpstreamConnection?
    private var ticket: RequestBalancer.PendingRequest?
    private var request: MessagePhase = .head
    private var response: MessagePhase = .head
    private var isHeadRequest: Bool = false
    private var keepsAlive: Bool = true
    private var isTunnel: Bool = false
    /// A copy of the request's bytes for a retry, retained while `isRepeatable` is true.
    private var replay = ByteBuffer()
    private var isRepeatable: Bool = true

    init(_ pool: UpstreamPool) {
        self.pool = pool
        caller = pool.caller
    }

    // Authorization rules are ignored here, because the callee's sidecar enforces them.
    func applyRequestPermissions(_ grant: HTTPRequestPermissions) {}
    var deadline: MonotonicTime? { abandonedAt ?? pool.spareDeadline }
    var heldByteCount: Int { 0 }

    /// The time at which to count the request as unanswered, if the client has stopped sending. The request isn't aborted,
    /// because a client that has given up looks the same as a client that has half-closed its connection.
    private var abandonedAt: MonotonicTime? { caller.hasEnded ? ticket?.overdueAt : nil }

    func run(at now: MonotonicTime) -> Bool {
        while !isTunnel, performOneRelayStep() {}
        guard let upstream else { return !caller.isAtEnd && pool.pruneAndCheckIfClientStaysOpen() }
        pool.closeUnusedUpstreams()
        guard isTunnel || caller.isReset else {
            if caller.isAtEnd { upstream.pipe.halfCloseAfterFlush() }
            if let abandonedAt, abandonedAt <= now {
                pool.reportOutcomeToBalancer(of: &ticket, outcome: .cancelled)
            }
            return true
        }
        pool.reportOutcomeToBalancer(of: &ticket, outcome: .cancelled)
        forwardAvailableInput(from: upstream.pipe, to: caller)
        forwardAvailableInput(from: caller, to: upstream.pipe)
        if upstream.pipe.isReset {
            forwardAvailableInput(from: upstream.pipe, to: caller)
            caller.flushAndReset()
        }
        return !caller.isReset && !upstream.pipe.isReset && !(caller.isAtEnd && upstream.pipe.isAtEnd)
    }

    private func forwardAvailableInput(from source: HTTPProcessStream, to destination: HTTPProcessStream) {
        while source.hasInput, !destination.isCongested || source.isReset {
            source.consumeInput(destination.write)
        }
        if source.hasReceivedEnd, !source.hasInput { destination.halfCloseAfterFlush() }
    }

    /// Performs one step of relaying. Returns false if no progress is possible now.
    private func performOneRelayStep() -> Bool {
        if let upstream, response != .complete, upstream.pipe.hasInput,
            !caller.isCongested || upstream.pipe.isReset
        {
            isRepeatable = false
            upstream.pipe.read(readResponse)
        } else if request == .complete, response == .complete {
            upstream.take()?.isInUse = false
            (request, response, isRepeatable, isHeadRequest) = (.head, .head, true, false)
            replay.moveReaderIndex(to: replay.writerIndex)
            replay.discardReadBytesAndShrink()
        } else if let upstream, upstream.pipe.isAtEnd || isRepeatable && pool.shouldFailOver(upstream) {
            retryRequestOrTunnel(after: upstream)
        } else if request != .complete, caller.hasInput, upstream?.pipe.isCongested != true {
            caller.read(readRequest)
        } else {
            return false
        }
        return true
    }

    private func readRequest(_ input: inout UnsafeRawBufferPointer) {
        let all: UnsafeRawBufferPointer = input
        var event: HTTP1Reader.Event = requests.read(&input)
        // Ignore input between requests, because some clients send an empty line after a body.
        if upstream == nil, event == .needsInput, !requests.isInHead { return }
        if event == .head {
            let method: String = requests.method
            let hasBody: Bool = requests.isChunked || requests.contentLength > 0
            (request, isHeadRequest) = (.body, method == "HEAD")
            // If the request has a body that a server might ignore, the callee's sidecar closes the connection afterwards. So
            // don't expect keep-alive.
            keepsAlive =
                requests.keepsAlive && !(hasBody && RequestMethod.mayServersIgnoreBody(method))
            isRepeatable =
                isRepeatable && (isHeadRequest || method == "GET") && !hasBody
            event = requests.read(&input)
        }
        if event == .end { request = .complete } else if event != .needsInput { isTunnel = true }
        if upstream == nil { chooseUpstream() }
        let consumed = UnsafeRawBufferPointer(rebasing: all[..<(all.count - input.count)])
        upstream?.pipe.write(consumed)
        if isRepeatable { replay.writeBytes(consumed) }
    }

    private func readResponse(_ input: inout UnsafeRawBufferPointer) {
        let all: UnsafeRawBufferPointer = input
        var event: HTTP1Reader.Event = responses.read(&input)
        if event == .head {
            let status: Int = responses.status
            if isHeadRequest { responses.skipBody() }
            if status >= 200 || status == 101 {
                pool.reportOutcomeToBalancer(of: &ticket, outcome: status < 500 ? .succeeded : .failed)
                response = .body
                isTunnel = status == 101 || !keepsAlive || !responses.keepsAlive || responses.mayHaveLateChunk
            }
            event = responses.read(&input)
        }
        if event == .end, response == .body { response = .complete }
        if event == .malformed { isTunnel = true }
        caller.write(UnsafeRawBufferPointer(rebasing: all[..<(all.count - input.count)]))
    }

    private func chooseUpstream() {
        let choice = pool.chooseUpstream(insteadOf: upstream)
        (upstream, ticket) = (choice?.upstream, choice?.ticket)
        upstream?.isInUse = true
    }

    private func retryRequestOrTunnel(after failed: UpstreamConnection) {
        pool.reportOutcomeToBalancer(of: &ticket, outcome: caller.hasEnded ? .cancelled : .failed)
        guard isRepeatable, pool.isWorthRetrying(after: failed) else {
            isTunnel = true
            return
        }
        if !failed.pipe.hasEnded { failed.pipe.resetImmediately() }
        pool.remove(failed)
        pool.incrementRetryCounter()
        isRepeatable = false
        chooseUpstream()
        upstream?.pipe.write(&replay)
    }
}
