import Identity
import Primitives
import Workloads

extension Session {
    /// The length prefix before a record's ciphertext.
    package static let recordLengthByteCount = 2

    /// Returns the total length of the first flight, handshake message or record that begins with `start`, or nil if too few
    /// bytes have arrived to tell.
    package func nextMessageByteCount(_ start: UnsafeRawBufferPointer) throws(SessionError) -> Int? {
        if case .awaitingFirstFlight = phase {
            return try InitialHandshakePacket.totalByteCount(startingWith: start)
        }
        guard start.count >= 2 else { return nil }
        let length = Int(start.bigEndian(at: 0, as: UInt16.self))
        let maximum =
            isEstablished ? Limits.recordBytesMaximum - 2 : Limits.handshakeMessageBytesMaximum
        guard (AEAD.tagByteCount...maximum).contains(length) else { throw .recordLength(length) }
        return 2 + length
    }

    /// Processes one handshake message or record. A record is decrypted into `out`, and `nextEvent` then returns its contents.
    ///
    /// - Parameters:
    ///   - unit: exactly as many bytes as `nextMessageByteCount` returned.
    ///   - out: a buffer at least as large, or the bytes of `unit` after its length prefix to decrypt in place.
    /// - Returns: the length of the plaintext, or 0 for a handshake message.
    package func receiveHandshakeMessageOrRecord(
        _ unit: UnsafeRawBufferPointer, into out: UnsafeMutableRawBufferPointer, at now: Now
    ) throws(SessionError) -> Int {
        counters.bytesReceived &+= UInt64(unit.count)
        do throws(SessionError) {
            switch phase {
            case .established:
                clocks.recordActivity(at: now.monotonic)
                do throws(SessionError) { return try decryptTransportRecord(unit, into: out) } catch {
                    queueGoodbye(error)
                    throw error
                }
            case .awaitingFirstFlight(let source):
                let handshake = try ResponderHandshake(
                    InitialHandshakePacket(parsing: Array(unit)), credentials: source, versions: versions,
                    ciphers: ciphers, hybrid: hybrid,
                    ephemeral: makeEphemeral, at: now.wall, output: &rawOutput)
                phase = .awaitingMessage3(handshake)
            case .awaitingMessage2(var handshake):
                let result = try handshake.completeHandshake(
                    Array(unit.dropFirst(2)), hybrid, pools: pools, at: now.wall, output: &rawOutput)
                completeInitialHandshake(result, at: now)
            case .awaitingMessage3(var handshake):
                completeInitialHandshake(
                    try handshake.completeHandshake(Array(unit.dropFirst(2)), pools: pools, at: now.wall),
                    at: now)
            case .failed: return 0
            }
            return 0
        } catch {
            phase = .failed
            throw error
        }
    }

    /// Returns the next event from a decrypted record, or nil at its end. Events that were already pending come first.
    ///
    /// - Parameter cursor: the read offset in `plaintext`. Start at 0 for each record.
    package func nextEvent(
        in plaintext: UnsafeRawBufferPointer, cursor: inout Int, at now: Now
    ) throws(SessionError) -> SessionEvent? {
        if !events.isEmpty { return events.removeFirst() }
        do {
            while cursor < plaintext.count, isEstablished {
                let header = try FrameHeader(reading: plaintext, at: cursor)
                let start = cursor + FrameHeader.byteCount
                cursor = start + header.count
                if let event = try handleFrame(header, plaintext, start..<cursor, at: now) { return event }
                if !events.isEmpty { return events.removeFirst() }
            }
        } catch {
            queueGoodbye(error)
            phase = .failed
            throw error
        }
        return nil
    }

    private func decryptTransportRecord(
        _ unit: UnsafeRawBufferPointer, into out: UnsafeMutableRawBufferPointer
    ) throws(SessionError) -> Int {
        if let next = nextReceive {
            transport?.receive = next
            nextReceive = nil
        }
        do { try transport?.receive.open(ciphertext: unit.slice(2..<unit.count), into: out) } catch {
            throw .record(error)
        }
        counters.recordsReceived &+= 1
        return unit.count - 2 - AEAD.tagByteCount
    }

    // MARK: Frames

    private func handleFrame(
        _ header: FrameHeader, _ plaintext: UnsafeRawBufferPointer, _ range: Range<Int>, at now: Now
    ) throws(SessionError) -> SessionEvent? {
        guard let type = FrameType(rawValue: header.type) else {
            guard header.type >= 0x80 else { throw .unknownFrame(type: header.type) }
            return nil
        }
        let body = plaintext.slice(range)
        switch type {
        case .data: return try readDataFrame(header.stream, body, range, at: now.monotonic)
        case .datagram: return try readDatagramFrame(header.stream, body, range, at: now.monotonic)
        case .end: return try readEndOfStreamFrame(header.stream)
        case .credit: return try readCreditFrame(header.stream, body)
        case .ping: try readPing(body)
        case .pong: return try readPong(body, at: now.monotonic)
        case .rekey1: try handleRekeyMessage1(body, at: now.monotonic)
        case .rekey2: try handleRekeyMessage2(body, at: now)
        case .rekey3:
            try handleRekeyMessage3(body, isLastInRecord: range.upperBound == plaintext.count, at: now)
        case .rekeyed:
            try handleRekeyAcknowledgement(isLastInRecord: range.upperBound == plaintext.count, at: now)
        case .open where FlowOpenRequest.asksForUnknownProtocol(body):
            // Refuse only this stream, and keep the session open.
            try registerRemoteStream(header.stream)
            ControlFrame.reset(header.stream, .unreachable).encode(into: &pending)
        case .open, .accepted, .reset, .calls, .verdicts, .head, .policy, .bundle, .instance, .port, .socket,
            .account, .finishesStreams, .goodbye, .state:
            guard let frame = try ControlFrame.decode(type, header.stream, body) else { return nil }
            return try handleControlFrame(frame)
        }
        return nil
    }

    private func handleControlFrame(_ frame: ControlFrame) throws(SessionError) -> SessionEvent? {
        switch frame {
        case .open(let id, let open):
            try registerRemoteStream(id)
            guard streams.count < Limits.sessionStreamsMaximum else {
                ControlFrame.reset(id, .limit).encode(into: &pending)
                return nil
            }
            streams[id] = SessionStream(
                id: id, isDatagram: open.port.protocol == .udp, permit: nil)
            return .control(frame)
        case .port(let id, _): return try streamIfOpen(id) == nil ? nil : .control(frame)
        case .accepted(let id), .account(let id, _):
            return try streamIfOpen(id) == nil ? nil : .control(frame)
        // Report the frame even if its stream has closed, because the file descriptor that accompanies the frame has still arrived.
        case .socket(let id):
            _ = try streamIfOpen(id)
            return .control(frame)
        case .reset(let id, _):
            guard let stream = try streamIfOpen(id) else { return nil }
            remove(stream)
            return .control(frame)
        case .calls, .ask, .verdicts, .head, .policy, .bundle, .borrows, .instance, .finishesStreams,
            .goodbye, .state:
            return .control(frame)
        }
    }

    /// Registers a stream ID that the peer has opened. Throws unless it is higher than the previous one and has the peer's parity.
    private func registerRemoteStream(_ id: StreamID) throws(SessionError) {
        guard !isLocallyInitiated(id), id.number > lastRemoteStream, id.number < .max - 1 else {
            throw .unexpectedStream(id)
        }
        lastRemoteStream = id.number
    }

    /// Returns the stream, or nil if it has already closed. Frames for a closed stream aren't an error, because they may have
    /// been in flight. Throws if the stream was never opened.
    private func streamIfOpen(_ id: StreamID) throws(SessionError) -> SessionStream? {
        if let stream = streams[id] { return stream }
        let hasBeen = isLocallyInitiated(id) ? id.number < nextLocalStream : id.number <= lastRemoteStream
        guard hasBeen, id.number > 0 else { throw .unexpectedStream(id) }
        return nil
    }

    private func readDataFrame(
        _ id: StreamID, _ body: UnsafeRawBufferPointer, _ range: Range<Int>, at now: MonotonicTime
    ) throws(SessionError) -> SessionEvent? {
        guard let stream = try streamIfOpen(id) else { return nil }
        guard !stream.hasReceivedEnd, !stream.isDatagram else { throw .unexpectedStream(id) }
        guard stream.window.deductCredit(body.count, at: now) else { throw .creditExceeded(id) }
        guard !body.isEmpty else { return nil }
        arrivals.recordArrival(id, at: now)
        guard let permit = stream.permit else {
            return bufferForUnattachedStream(stream, body.count) { $0.bytes += body }
        }
        guard permit.authorizeAndCountReceived(body.count) else {
            return resetStreamAndMakeEvent(stream, .policy)
        }
        return .data(id, range)
    }

    private func readDatagramFrame(
        _ id: StreamID, _ body: UnsafeRawBufferPointer, _ range: Range<Int>, at now: MonotonicTime
    ) throws(SessionError) -> SessionEvent? {
        guard let stream = try streamIfOpen(id) else { return nil }
        arrivals.recordArrival(id, at: now)
        guard stream.isDatagram, body.count <= Limits.datagramBytesMaximum else {
            throw .unexpectedStream(id)
        }
        guard let permit = stream.permit else {
            if let held = stream.held, held.datagrams.count >= Limits.waitingDatagramsMaximum {
                heldByteCount -= held.datagrams[0].count
                stream.held?.datagrams.removeFirst()
                counters.datagramsDropped &+= 1
            }
            return bufferForUnattachedStream(stream, body.count) { $0.datagrams.append(Array(body)) }
        }
        guard permit.authorizeAndCountReceived(body.count) else {
            return resetStreamAndMakeEvent(stream, .policy)
        }
        return .datagram(id, range)
    }

    private func readEndOfStreamFrame(_ id: StreamID) throws(SessionError) -> SessionEvent? {
        guard let stream = try streamIfOpen(id) else { return nil }
        guard !stream.hasReceivedEnd else { throw .unexpectedStream(id) }
        stream.hasReceivedEnd = true
        guard stream.permit != nil else { return bufferForUnattachedStream(stream, 0) { $0.hasEnded = true } }
        if stream.hasEnded { remove(stream) }
        return .end(id)
    }

    private func readCreditFrame(
        _ id: StreamID, _ body: UnsafeRawBufferPointer
    ) throws(SessionError) -> SessionEvent? {
        guard body.count >= 4 else { throw .malformedFrame(type: FrameType.credit.rawValue) }
        guard let stream = try streamIfOpen(id) else { return nil }
        stream.sendCredit += Int(body.bigEndian(at: 0, as: UInt32.self))
        guard stream.sendCredit <= Int(UInt32.max) else {
            throw .malformedFrame(type: FrameType.credit.rawValue)
        }
        return .credit(id)
    }

    /// Buffers data for a stream that isn't attached yet. The receive window limits each stream, and the stream is reset if the
    /// session's total is exceeded.
    private func bufferForUnattachedStream(
        _ stream: SessionStream, _ count: Int, _ change: (inout DataAwaitingAuthorization) -> Void
    ) -> SessionEvent? {
        guard heldByteCount + count <= Limits.sessionHeldBytesMaximum else {
            return resetStreamAndMakeEvent(stream, .limit)
        }
        heldByteCount += count
        var held = stream.held ?? DataAwaitingAuthorization()
        stream.held = nil
        change(&held)
        stream.held = held
        return nil
    }

    private func resetStreamAndMakeEvent(_ stream: SessionStream, _ reason: CloseReason) -> SessionEvent {
        resetStream(stream.id, reason)
        return .cut(stream.id, reason)
    }
}
