// The caller's relay for HTTP/1.
//
// Theory of operation
//
//   Requests and responses pass byte for byte, and are parsed only to find where they end. One request is in progress at a time.
//   Any other case turns the connection into a tunnel to its current instance: a WebSocket, a last response, a
//   syntax error or a failure. The callee then answers as it would without balancing, so this relay has no responses of its own.

import NIOCore
import Primitives
import SidecarProtocol
import Workloads

final class HTTP1Balancer: HTTPRelay {
    private enum Phase { case head, body, complete }

    private let pool: UpstreamPool
    private let caller: HTTPPipe
    private let requests = HTTPReader(.requestBoundaries)
    private let responses = ResponseReader()
    /// Nil between requests.
    private var upstream: Upstream?
    private var ticket: RequestBalancer.Ticket?
    private var request: Phase = .head
    private var response: Phase = .head
    private var isHeadRequest: Bool = false
    private var keepsAlive: Bool = true
    private var isTunnel: Bool = false
    /// The request's bytes, for as long as it `isRepeatable`.
    private var replay = ByteBuffer()
    private var isRepeatable: Bool = true

    init(_ pool: UpstreamPool) {
        self.pool = pool
        caller = pool.caller
    }

    // The callee enforces rules and timeouts, and all waiting bytes are in the pipes.
    func adopt(_ grant: RequestGrant) {}
    var deadline: MonotonicTime? { abandonedAt ?? pool.spareDeadline }
    var heldByteCount: Int { 0 }

    /// When the request counts as unanswered, if its client has stopped sending. A client that has given up looks like a client
    /// that has half-closed its connection, so the request itself continues.
    private var abandonedAt: MonotonicTime? { caller.hasEnded ? ticket?.overdueAt : nil }

    func run(at now: MonotonicTime) -> Bool {
        while !isTunnel, step() {}
        guard let upstream else { return !caller.isAtEnd && pool.keepsIdleCaller() }
        pool.closeUnused()
        guard isTunnel || caller.isReset else {
            if caller.isAtEnd { upstream.pipe.finish() }
            if let abandonedAt, abandonedAt <= now { pool.settle(&ticket, .cancelled) }
            return true
        }
        pool.settle(&ticket, .cancelled)
        copy(from: upstream.pipe, to: caller)
        copy(from: caller, to: upstream.pipe)
        if upstream.pipe.isReset {
            copy(from: upstream.pipe, to: caller)
            caller.reset()
        }
        return !caller.isReset && !upstream.pipe.isReset && !(caller.isAtEnd && upstream.pipe.isAtEnd)
    }

    private func copy(from source: HTTPPipe, to destination: HTTPPipe) {
        while source.hasInput, !destination.isCongested || source.isReset { source.take(destination.write) }
        if source.hasReceivedEnd, !source.hasInput { destination.finish() }
    }

    /// Returns false if nothing can be done now.
    private func step() -> Bool {
        if let upstream, response != .complete, upstream.pipe.hasInput,
            !caller.isCongested || upstream.pipe.isReset
        {
            isRepeatable = false
            upstream.pipe.read(readResponse)
        } else if request == .complete, response == .complete {
            upstream.take()?.isInUse = false
            (request, response, isRepeatable, isHeadRequest) = (.head, .head, true, false)
            replay.moveReaderIndex(to: replay.writerIndex)
            replay.compact()
        } else if let upstream, upstream.pipe.isAtEnd || isRepeatable && pool.isStranded(upstream) {
            retry(after: upstream)
        } else if request != .complete, caller.hasInput, upstream?.pipe.isCongested != true {
            caller.read(readRequest)
        } else {
            return false
        }
        return true
    }

    private func readRequest(_ input: inout UnsafeRawBufferPointer) {
        let all: UnsafeRawBufferPointer = input
        var event: HTTPReader.Event = requests.read(&input)
        // Some clients send an empty line after a body.
        if upstream == nil, event == .needsInput, !requests.isInHead { return }
        if event == .head {
            let method: String = requests.method
            let hasBody: Bool = requests.isChunked || requests.contentLength > 0
            (request, isHeadRequest) = (.body, method == "HEAD")
            // The callee closes the connection after such a request.
            keepsAlive =
                requests.keepsAlive && !(hasBody && RequestMethod.mayIgnoreBody(method))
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
        var event: HTTPReader.Event = responses.read(&input)
        if event == .head {
            let status: Int = responses.status
            if isHeadRequest { responses.skipBody() }
            if status >= 200 || status == 101 {
                pool.settle(&ticket, status < 500 ? .succeeded : .failed)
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
        let choice = pool.choose(insteadOf: upstream)
        (upstream, ticket) = (choice?.upstream, choice?.ticket)
        upstream?.isInUse = true
    }

    private func retry(after failed: Upstream) {
        pool.settle(&ticket, caller.hasEnded ? .cancelled : .failed)
        guard isRepeatable, pool.isWorthRetrying(after: failed) else {
            isTunnel = true
            return
        }
        if !failed.pipe.hasEnded { failed.pipe.abort() }
        pool.remove(failed)
        pool.countRetry()
        isRepeatable = false
        chooseUpstream()
        upstream?.pipe.write(&replay)
    }
}
