import Identity
import Primitives

extension Session {
    /// The maximum size of a payload that is copied and sent together with other small frames. Larger payloads are encrypted
    /// directly from their buffer into their own records.
    package static let coalescedBytesMaximum = 2_048

    /// Returns the output space that `send` may need for a payload of `count` bytes, including all pending frames.
    package func requiredCapacity(forPayload count: Int) -> Int {
        let records = count / FrameHeader.bodyBytesMaximum + 1
        return flushByteCount + count + records * Session.recordOverhead
    }

    static let recordOverhead = 2 + FrameHeader.byteCount + AEAD.tagByteCount

    /// The number of bytes that `flush` will write.
    package var flushByteCount: Int {
        rawOutput.count + (isEstablished ? pending.sealedByteCount : 0)
    }

    /// Sends as much of `payload` as the stream's flow-control credit allows.
    ///
    /// - Parameter out: a buffer of at least `requiredCapacity(forPayload:)` bytes.
    package func send(
        _ payload: UnsafeRawBufferPointer, on id: StreamID, into out: UnsafeMutableRawBufferPointer
    ) throws(SessionError) -> SendOutcome {
        guard isEstablished, let stream = streams[id], !stream.hasSentEnd, let permit = stream.permit
        else { return .gone }
        let count = min(payload.count, stream.sendCredit)
        guard permit.authorizeAndCountSent(count) else { return resetStreamWithoutPermit(stream) }
        guard count > 0 else { return .sent(taken: 0, written: 0) }
        stream.sendCredit -= count
        let written = try encryptOrQueueFrame(.data, id, payload.slice(0..<count), into: out)
        return .sent(taken: count, written: written)
    }

    /// Sends one complete datagram. Datagrams aren't subject to flow control.
    ///
    /// - Parameter out: a buffer of at least `requiredCapacity(forPayload:)` bytes.
    package func sendDatagram(
        _ payload: UnsafeRawBufferPointer, on id: StreamID, into out: UnsafeMutableRawBufferPointer
    ) throws(SessionError) -> SendOutcome {
        guard isEstablished, payload.count <= Limits.datagramBytesMaximum,
            let stream = streams[id], stream.isDatagram, let permit = stream.permit
        else { return .gone }
        guard permit.authorizeAndCountSent(payload.count) else { return resetStreamWithoutPermit(stream) }
        return .sent(
            taken: payload.count, written: try encryptOrQueueFrame(.datagram, id, payload, into: out))
    }

    /// Returns the number of bytes that the stream's flow-control window still allows it to send.
    package func availableSendCredit(on id: StreamID) -> Int { streams[id]?.sendCredit ?? 0 }

    /// Queues a control frame. Streams are opened with `openStream` and half-closed with `finishStream` instead.
    package func send(_ frame: ControlFrame) {
        switch frame {
        case .reset(let stream, let reason): resetStream(stream, reason)
        case .accepted(let stream):
            guard streams[stream] != nil else { return }
            frame.encode(into: &pending)
        case .port(let stream, _):
            guard streams[stream]?.isDatagram == true else { return }
            frame.encode(into: &pending)
        case .socket(let stream), .account(let stream, _):
            guard streams[stream] != nil else { return }
            frame.encode(into: &pending)
        case .head:
            clocks.hasSentHead = true
            frame.encode(into: &pending)
        case .open, .calls, .ask, .verdicts, .policy, .bundle, .borrows, .instance, .finishesStreams,
            .goodbye, .state:
            frame.encode(into: &pending)
        }
    }

    /// Writes everything that is pending.
    ///
    /// - Parameter out: at least `flushByteCount` bytes.
    /// - Returns: the bytes written.
    package func flush(into out: UnsafeMutableRawBufferPointer) throws(SessionError) -> Int {
        var written = rawOutput.count
        if written > 0 {
            out.copyBytes(from: rawOutput)
            rawOutput = []
            counters.bytesSent &+= UInt64(written)
        }
        guard isEstablished, !pending.isEmpty else { return written }
        var frames = PendingFrames()
        swap(&frames, &pending)
        var start = 0
        for record in frames.records {
            written += try frames.bytes.withBytes { (bytes) throws(SessionError) in
                try encryptRecord(
                    header: .empty, payload: bytes.slice(start..<record.end),
                    into: UnsafeMutableRawBufferPointer(rebasing: out[written...]))
            }
            start = record.end
            if record.endsKey, let next = nextSend {
                transport?.send = next
                nextSend = nil
            }
        }
        frames.removeAll()
        swap(&frames, &pending)
        return written
    }

    // MARK: Encryption

    /// Queues a final GOODBYE record that tells the peer why the session is closing. Other pending frames are discarded with the
    /// session.
    func queueGoodbye(_ error: SessionError) {
        guard isEstablished else { return }
        var frames = PendingFrames()
        ControlFrame.goodbye(error.closeReason).encode(into: &frames)
        var record = [UInt8](repeating: 0, count: frames.sealedByteCount)
        let written = record.withUnsafeMutableBytes { out in
            frames.bytes.withBytes { try? encryptRecord(header: .empty, payload: $0, into: out) }
        }
        if written != nil { rawOutput += record }
    }

    private func resetStreamWithoutPermit(_ stream: SessionStream) -> SendOutcome {
        resetStream(stream.id, .policy)
        return .notPermitted
    }

    private func encryptOrQueueFrame(
        _ type: FrameType, _ id: StreamID, _ payload: UnsafeRawBufferPointer,
        into out: UnsafeMutableRawBufferPointer
    ) throws(SessionError) -> Int {
        guard payload.count > Session.coalescedBytesMaximum else {
            pending.append(type, id, payload)
            return 0
        }
        var written = try flush(into: out)
        // Split the payload into parts of equal length, because a tiny last part would cost as much as a full record.
        let parts = (payload.count + FrameHeader.bodyBytesMaximum - 1) / FrameHeader.bodyBytesMaximum
        let length = (payload.count + parts - 1) / parts
        for start in stride(from: 0, to: payload.count, by: length) {
            let part = payload.slice(start..<min(start + length, payload.count))
            written += try FrameHeader(type, id, count: part.count).withBytes {
                (header) throws(SessionError) in
                try encryptRecord(
                    header: header, payload: part,
                    into: UnsafeMutableRawBufferPointer(rebasing: out[written...]))
            }
        }
        return written
    }

    /// Encrypts one record into `out` as length, ciphertext and tag, and returns the number of bytes written.
    private func encryptRecord(
        header: UnsafeRawBufferPointer, payload: UnsafeRawBufferPointer,
        into out: UnsafeMutableRawBufferPointer
    ) throws(SessionError) -> Int {
        let length = header.count + payload.count + AEAD.tagByteCount
        out.storeBytes(of: UInt16(length).bigEndian, as: UInt16.self)
        do {
            try transport?.send.seal(
                header: header, payload: payload,
                into: UnsafeMutableRawBufferPointer(rebasing: out[2..<2 + length]))
        } catch { throw .record(error) }
        counters.recordsSent &+= 1
        counters.bytesSent &+= UInt64(2 + length)
        return 2 + length
    }
}
