import Identity

/// An event that a session reports to the I/O layer. Payload isn't copied: a data event gives the payload's range in the
/// decrypted record.
package enum SessionEvent: Sendable {
    indirect case established(SessionPeer)
    /// The peer has reauthenticated, and the session's keys have changed.
    indirect case renewed(SessionPeer)
    /// Stream data that has passed authorization. The range locates the data in the decrypted bytes.
    case data(StreamID, Range<Int>)
    case datagram(StreamID, Range<Int>)
    case end(StreamID)
    /// The stream has received flow-control credit, and may send again.
    case credit(StreamID)
    /// This side has reset the stream and notified the peer, because the stream is no longer authorized or a limit was reached.
    case cut(StreamID, CloseReason)
    case control(ControlFrame)
    /// The peer has answered the ping with this number. The number is unverified, and may never have been sent.
    case answered(ping: UInt64)
}

/// The result of sending a payload.
package enum SendOutcome: Hashable, Sendable {
    /// The session accepted `taken` bytes of the payload, and has no flow-control credit for the rest. The session wrote
    /// `written` bytes to the output. Small payloads are buffered until `flush`.
    case sent(taken: Int, written: Int)
    /// The stream is no longer authorized to send. The stream was reset, and the peer will be notified.
    case notPermitted
    /// Nothing was sent, for example because the stream doesn't exist or its sending direction is closed.
    case gone
}

/// A session's running totals.
package struct SessionCounters: Hashable, Sendable {
    package var recordsSent: UInt64 = 0
    package var recordsReceived: UInt64 = 0
    package var bytesSent: UInt64 = 0
    package var bytesReceived: UInt64 = 0
    package var handshakes: UInt64 = 0
    /// The number of datagrams dropped because their stream wasn't connected to a local handler in time.
    package var datagramsDropped: UInt64 = 0

    package init() {}
}
