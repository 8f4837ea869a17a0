// Relays HTTP/2 stream by stream. In the server's sidecar it authorizes each request, and in the client's sidecar it chooses an
// instance for each.
//
// The client normally receives SETTINGS only after the program has sent its own, and gets the program's stream limit. So a client
// sees a missing or full server as it would without mesh, and waits or opens another connection.

import NIOCore
import NIOHPACK
import NIOHTTP2
import Primitives
import SidecarProtocol

final class HTTP2Relay: HTTPMessageRelay {
    private let pool: UpstreamPool
    private let caller: HTTP2Connection
    /// The request rules to enforce in the server's sidecar, or nil in the client's sidecar.
    private var inspection: InboundHTTPContext?
    /// The streams to reset with REFUSED_STREAM at the end of the current `run`.
    private var declined: [HTTP2Stream] = []
    private var now = MonotonicTime(nanoseconds: 0)

    /// The time until which requests get an error response because the program doesn't speak HTTP/2. Nil until that is detected.
    private var wrongVersionUntil: MonotonicTime?
    private var pings = HTTP2PingForwarder()
    private var restartCount: Int = 0
    /// The deadline for the current instance's first SETTINGS frame. If it passes, the client's connection moves to another
    /// instance. Nil if no move is possible or needed.
    private var settingsDueAt: MonotonicTime?

    var deadline: MonotonicTime? {
        pool.upstreams.reduce(.earlier(wrongVersionUntil, settingsDueAt)) {
            .earlier($0, $1.endpoint?.oldestUnstarted?.deadline)
        }
    }

    private static let wrongVersion: ProxyErrorResponse = .badResponse(
        "it isn't HTTP/2; if the program uses another protocol, serve the port as tcp")

    /// The maximum number of times that a request, or a new connection, is moved to another upstream.
    private static let movesMaximum: Int = 3
    private static let settingsWait: MonotonicTime.Duration = .milliseconds(500)

    init(_ pool: UpstreamPool, inspection: InboundHTTPContext?) {
        self.pool = pool
        self.inspection = inspection
        caller = HTTP2Connection(.server, pipe: pool.caller)
        pool.isMultiplexed = true
    }

    var heldByteCount: Int {
        inspection != nil
            ? caller.unsentByteCount : pool.upstreams.reduce(0) { $0 + ($1.endpoint?.unsentByteCount ?? 0) }
    }

    private func http2Connection(for upstream: UpstreamConnection) -> HTTP2Connection {
        let endpoint: HTTP2Connection = upstream.endpoint ?? HTTP2Connection(.client, pipe: upstream.pipe)
        upstream.endpoint = endpoint
        return endpoint
    }

    func run(at now: MonotonicTime) -> Bool {
        self.now = now
        repeat {
            for upstream in pool.upstreams {
                while let event = http2Connection(for: upstream).nextEvent() { handleResponse(event) }
                if inspection != nil, upstream.endpoint?.isNotHTTP2 == true {
                    wrongVersionUntil = now + .seconds(10)
                }
                if pool.shouldFailOver(upstream) { retryRequests(on: upstream) }
            }
            while let event = caller.nextEvent() { handleRequest(event) }
            failOverIfSettingsOverdue()
            for upstream in pool.upstreams { upstream.endpoint?.sendQueuedRequestsAndData() }
            for upstream in pool.upstreams { expireRequests(on: upstream) }
            caller.sendQueuedRequestsAndData()
            announceMaxConcurrentStreams()
            for upstream in pool.upstreams { upstream.endpoint?.flush() }
            pool.closeUnusedUpstreams()
            guard caller.announcedMaximum != nil || ensureUpstream() else { return abortClientConnection() }
            pings.acknowledgePingsIfProbesFinished(to: caller, upstreams: pool)
            if !acceptsRequests { caller.refuseNewStreams(including: declined) }
            while let stream = declined.popLast() { caller.reset(stream, .refusedStream) }
            caller.flush()
        } while caller.hasEvents || pool.upstreams.contains { $0.endpoint?.hasEvents == true }
        guard caller.isIdle, caller.isClosing else { return true }
        caller.close()
        return false
    }

    // MARK: Waiting for the program's settings

    private func announceMaxConcurrentStreams() {
        let limit: Int? = pool.upstreams.reduce(nil) { least, upstream in
            upstream.endpoint?.streamsMaximum.map { min($0, least ?? $0) } ?? least
        }
        // If an error occurs before any server has supplied a stream limit, announce a default limit. The client can then read
        // mesh's error response.
        let hasError: Bool = caller.announcedMaximum == nil && (wrongVersionUntil != nil || caller.hasFailed)
        if let limit = limit ?? (hasError ? Limits.http2StreamsMaximum : nil) {
            caller.sendSettings(maxConcurrentStreams: limit)
        }
    }

    /// Switches to another instance if the current one hasn't sent its settings in time. The balancer can't detect such a hang,
    /// because no request is sent before the settings. The last attempt has no timeout, because all instances may just be slow.
    private func failOverIfSettingsOverdue() {
        guard caller.announcedMaximum == nil, restartCount < Self.movesMaximum - 1, let silent = pool.current,
            silent.endpoint?.streamsMaximum == nil, pool.hasAlternative(to: silent)
        else {
            settingsDueAt = nil
            return
        }
        if let due = settingsDueAt, now >= due {
            (restartCount, settingsDueAt) = (restartCount + 1, nil)
            _ = http2Connection(for: pool.openBalancedUpstream(replacingFailed: silent))
            retryRequests(on: silent)
            pool.remove(silent)
        }
        settingsDueAt = settingsDueAt ?? now + Self.settingsWait
    }

    /// Returns whether an upstream is available. If the previous instance closed before sending its settings, connects to
    /// another, a limited number of times.
    private func ensureUpstream() -> Bool {
        guard declined.isEmpty else { return false }
        guard pool.upstreams.isEmpty else { return true }
        guard pool.route != nil, !pool.isExpired, restartCount < Self.movesMaximum else { return false }
        restartCount += 1
        http2Connection(for: pool.openBalancedUpstream()).flush()
        return true
    }

    /// Resets the client's connection because the program never responded, as would happen on a direct connection. Returns false.
    private func abortClientConnection() -> Bool {
        for stream in caller.streams.values { if let call = stream.call.take() { detachFromUpstream(call) } }
        caller.abort()
        return false
    }

    private func expireRequests(on upstream: UpstreamConnection) {
        while let (stream, deadline, isAtLimit) = upstream.endpoint?.oldestUnstarted, deadline <= now,
            let call = stream.call
        {
            let reason: String =
                isAtLimit
                ? "the program's limit of \(upstream.endpoint?.streamsMaximum ?? 0) streams stayed reached for "
                    + "\(Limits.http2LimitWait.milliseconds / 1_000) s"
                : "the program didn't take the request within \(Limits.http2ProgramWait.milliseconds / 1_000) s"
            pool.reportQueueTimeout(
                of: RequestEvent.requestLineForFlowRecord(method: call.method, target: call.target), reason)
            if caller.announcedMaximum == nil {
                caller.sendSettings(maxConcurrentStreams: Limits.http2StreamsMaximum)
            }
            fail(call, .expired(reason))
        }
    }

    // MARK: Requests

    private var acceptsRequests: Bool {
        guard inspection != nil else { return !pool.isExpired }
        return wrongVersionUntil.map { now < $0 }
            ?? (pool.upstreams.first?.endpoint?.acceptsNewStreams == true)
    }

    private func handleRequest(_ event: HTTP2Connection.Event) {
        switch event {
        case .complaint: break
        case .ping(let data): pings.handleCallerPing(data, from: caller, upstreams: pool, at: now)
        case .invalid:
            inspection?.report(
                RequestEvent(.failure("invalid request: it breaks the rules of HTTP/2"), of: "", []))
            inspection?.report(.counted(rule: RequestDecision.noRule, .invalid, latency: nil))
        case .headers(let stream, let fields, let isEnd):
            guard let call = stream.call else { return startRequest(stream, fields, isEnd: isEnd) }
            guard inspection != nil else {
                return forwardRequestBody(ByteBuffer(), ending: .trailers(fields), of: call)
            }
            guard fields.count <= Limits.requestFieldsMaximum else { return fail(call, .oversized) }
            guard !fields.hasReplacedBytes else {
                return fail(call, .malformed(HPACKHeaders.replacedBytesProblem))
            }
            forwardRequestBody(
                ByteBuffer(), ending: .trailers(fields.forwardedHeaders(callerIdentity: nil)), of: call)
        case .data(let stream, let bytes, let isEnd):
            if let call = stream.call { forwardRequestBody(bytes, ending: isEnd ? .plain : nil, of: call) }
        case .closed(let stream, let closure):
            guard let call = stream.call.take() else { return }
            recordOutcome(call, call.response?.outcome ?? .aborted)
            // Don't reset a stream that finished normally: after an early response, the end of the request may still be in
            // transit to the program.
            detachFromUpstream(call, resetting: closure != .finished)
        }
    }

    private func startRequest(_ stream: HTTP2Stream, _ fields: HPACKHeaders, isEnd: Bool) {
        let call = HTTP2Exchange(stream, fields, at: now)
        stream.call = call
        guard let inspection else {
            let request = HTTP2Exchange.RetryBuffer(headers: fields, isBodiless: isEnd)
            call.replay = request
            return sendRequestUpstream(request, of: call)
        }
        if let problem = call.rejectionReason
            ?? (fields.hasReplacedBytes ? HPACKHeaders.replacedBytesProblem : nil)
        {
            return fail(call, .malformed(problem))
        }
        guard fields.count <= Limits.requestFieldsMaximum else { return fail(call, .oversized) }
        switch inspection.grant.authorizeRequest(method: call.method, target: call.target) {
        case .refused(let refusal): refuse(call, refusal, inspection)
        case .allowed(let rule, let objection):
            call.rule = rule
            if let objection {
                inspection.report(RequestEvent(objection, of: call.method, call.target, isEnforced: false))
            }
            sendRequestUpstream(
                HTTP2Exchange.RetryBuffer(
                    headers: fields.forwardedHeaders(callerIdentity: inspection.grant.callerHeader),
                    isBodiless: isEnd),
                of: call)
        }
    }

    private func sendRequestUpstream(
        _ request: HTTP2Exchange.RetryBuffer, of call: HTTP2Exchange,
        insteadOf failed: UpstreamConnection? = nil
    ) {
        guard let (upstream, ticket) = pool.chooseUpstream(insteadOf: failed) else {
            return wrongVersionUntil == nil ? refuseSoClientRetries(call) : fail(call, Self.wrongVersion)
        }
        let endpoint: HTTP2Connection = http2Connection(for: upstream)
        let stream: HTTP2Stream = endpoint.openStream(request.headers, isEnd: request.isBodiless, at: now)
        (call.upstream, call.ticket, call.stream.counterpart) = (upstream, ticket, stream)
        (stream.call, stream.counterpart) = (call, call.stream)
        if failed != nil { endpoint.send(request.body, ending: request.ending, on: stream) }
    }

    private func forwardRequestBody(
        _ bytes: ByteBuffer, ending: HTTP2Stream.EndOfStream?, of call: HTTP2Exchange
    ) {
        guard let stream = call.stream.counterpart else { return }
        call.upstream?.endpoint?.send(bytes, ending: ending, on: stream)
        if (call.replay?.body.readableBytes ?? 0) + bytes.readableBytes > Limits.replayBytesMaximum {
            call.replay = nil
        }
        call.replay?.body.writeImmutableBuffer(bytes)
        call.replay?.ending = ending
    }

    /// Separates a call from its upstream stream, whose further events are then ignored.
    private func detachFromUpstream(_ call: HTTP2Exchange, resetting: Bool = true) {
        pool.reportOutcomeToBalancer(of: &call.ticket, outcome: .cancelled)
        guard let stream = call.stream.counterpart.take(), let upstream = call.upstream.take() else { return }
        (stream.call, stream.counterpart) = (nil, nil)
        if resetting { upstream.endpoint?.reset(stream, .cancel) }
    }

    // MARK: Responses

    private func handleResponse(_ event: HTTP2Connection.Event) {
        switch event {
        case .invalid, .ping: break
        case .complaint(let reason): caller.sendEnhanceYourCalmGoAway(reason)
        case .headers(let stream, let fields, let isEnd):
            guard let call = stream.call else { return }
            (call.replay, pings.heardAt) = (nil, now)
            guard inspection == nil || !fields.hasReplacedBytes else {
                return fail(call, .badResponse(HPACKHeaders.replacedBytesProblem))
            }
            if call.response != nil {
                caller.send(ByteBuffer(), ending: .trailers(fields), on: call.stream)
            } else {
                caller.respond(fields, isEnd: isEnd, on: call.stream)
                let status: Int = fields.first(name: ":status").flatMap { Int($0) } ?? 0
                if !(100..<200).contains(status) {
                    call.response = (RequestOutcome(status: status), now - call.startedAt)
                }
            }
            if isEnd, let outcome = fields.grpcOutcome { call.response?.outcome = outcome }
            if isEnd || !call.isGRPC { recordResponseProgress(to: call, isEnd: isEnd) }
        case .data(let stream, let bytes, let isEnd):
            guard let call = stream.call else { return }
            pings.heardAt = now
            caller.send(bytes, ending: isEnd ? .plain : nil, on: call.stream)
            recordResponseProgress(to: call, isEnd: isEnd)
        case .closed(let stream, let closure):
            if let call = stream.call { handleUpstreamClose(of: call, closure, wasSent: stream.isStarted) }
        }
    }

    /// Records progress of a response. For load balancing, a gRPC call counts as answered at its first message or its status. For
    /// metrics, only its status counts.
    private func recordResponseProgress(to call: HTTP2Exchange, isEnd: Bool) {
        guard let outcome = call.response?.outcome else { return }
        call.isResponseComplete = isEnd
        pool.reportOutcomeToBalancer(
            of: &call.ticket, outcome: outcome == .serverError ? .failed : .succeeded)
        if isEnd || !call.isGRPC { recordOutcome(call, outcome) }
    }

    private func handleUpstreamClose(
        of call: HTTP2Exchange, _ closure: HTTP2Connection.CloseCause, wasSent: Bool
    ) {
        guard let upstream = call.upstream else { return }
        // Don't count a request as failed if the server left it unprocessed or cancelled it, because the server may just be
        // recycling its connection.
        pool.reportOutcomeToBalancer(
            of: &call.ticket,
            outcome: closure == .unprocessed || closure == .reset(.cancel) ? .cancelled : .failed)
        detachFromUpstream(call)
        if call.isResponseComplete { return caller.stopClientUpload(of: call.stream) }
        // If the server's sidecar loses the connection to its program, that sidecar resets the stream with INTERNAL_ERROR, unless
        // the request is a gRPC call.
        let isUnanswered: Bool = closure == .connectionLost || closure == .reset(.internalError)
        if let request = call.replay, call.moveCount < Self.movesMaximum,
            closure == .unprocessed && upstream.pipe.isOpened
                || isUnanswered && call.isRetryable && pool.isWorthRetrying(after: upstream)
        {
            call.moveCount += 1
            if wasSent {
                call.replay = nil
                pool.incrementRetryCounter()
            }
            return sendRequestUpstream(request, of: call, insteadOf: upstream)
        }
        switch closure {
        case .unprocessed where call.response == nil: refuseSoClientRetries(call)
        case .reset(let code): caller.reset(call.stream, code, afterData: true)
        case .notHTTP2:
            if caller.announcedMaximum == nil {
                caller.sendSettings(maxConcurrentStreams: Limits.http2StreamsMaximum)
            }
            fail(call, Self.wrongVersion)
        case .unprocessed, .connectionLost, .finished:
            if call.isGRPC {
                fail(call, .unavailable)
            } else {
                caller.reset(call.stream, .internalError, afterData: true)
            }
        }
    }

    private func retryRequests(on upstream: UpstreamConnection) {
        for call in caller.streams.values.compactMap(\.call) where call.upstream === upstream {
            if call.stream.counterpart?.isStarted == false {
                handleUpstreamClose(of: call, .unprocessed, wasSent: false)
            } else if call.isRetryable {
                handleUpstreamClose(of: call, .connectionLost, wasSent: true)
            }
        }
    }

    // MARK: Refusals

    func applyRequestPermissions(_ grant: HTTPRequestPermissions) {
        inspection?.grant = grant
        guard let inspection else { return }
        for call in caller.streams.values.compactMap(\.call)
        where call.upstream != nil || call.response != nil {
            if case .refused(let refusal) = grant.authorizeRequest(method: call.method, target: call.target) {
                refuse(call, refusal, inspection)
            }
        }
    }

    private func refuse(
        _ call: HTTP2Exchange, _ refusal: RequestRefusalReason, _ inspection: InboundHTTPContext
    ) {
        inspection.report(RequestEvent(refusal, of: call.method, call.target))
        if call.rule != nil { call.rule = RequestDecision.noRule }
        fail(call, .refused(refusal, caller: inspection.grant.caller))
    }

    /// Refuses a request that no program has processed, so that the client retries it. The request isn't counted in metrics.
    private func refuseSoClientRetries(_ call: HTTP2Exchange) {
        call.rule = nil
        declined.append(call.stream)
    }

    /// Sends mesh's own error response, or terminates the response if it has already started.
    private func fail(_ call: HTTP2Exchange, _ response: ProxyErrorResponse) {
        let stream: HTTP2Stream = call.stream
        detachFromUpstream(call)
        if let failure = response.failure {
            inspection?.report(RequestEvent(failure, of: call.method, call.target))
        }
        recordOutcome(call, response.outcome)
        defer { call.isResponseComplete = true }
        if call.response != nil || call.isResponseComplete {
            // Reset the stream, unless this is a gRPC call that trailers can end immediately. A reset drops the buffered data,
            // which the client may no longer be authorized to receive.
            guard call.isGRPC, !call.isResponseComplete,
                stream.unsentByteCount == 0 || response.outcome == .aborted
            else {
                return caller.reset(stream, response.resetCode)
            }
            caller.send(ByteBuffer(), ending: .trailers(response.grpcTrailers), on: stream)
        } else if call.isGRPC {
            var fields: HPACKHeaders = [":status": "200", "content-type": "application/grpc"]
            fields.add(contentsOf: response.grpcTrailers)
            caller.respond(fields, isEnd: true, on: stream)
        } else {
            let hasBody: Bool = call.method != "HEAD"
            caller.respond(
                [":status": String(response.content.status.prefix(3)), "content-type": "text/plain"],
                isEnd: !hasBody, on: stream)
            if hasBody {
                caller.send(
                    ByteBuffer(string: "mesh: \(response.content.text)\n"), ending: .plain, on: stream)
            }
        }
        caller.stopClientUpload(of: stream)
    }

    private func recordOutcome(_ call: HTTP2Exchange, _ outcome: RequestOutcome) {
        if let rule = call.rule.take() {
            inspection?.report(.counted(rule: rule, outcome, latency: call.response?.latency))
        }
    }
}

extension Limits {
    /// The largest request body that is kept for a retry.
    static let replayBytesMaximum: Int = 64 << 10
}
