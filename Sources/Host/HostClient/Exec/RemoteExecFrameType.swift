/// The type byte that starts each frame exchanged with a program running on another host.
package enum RemoteExecFrameType: UInt8 {
    /// Data for standard input. An empty payload means end of file.
    case input
    case output
    case error
    /// A signal for the program. The payload is the signal's number.
    case signal
    /// The terminal's size: rows and columns, two bytes each.
    case size
    /// Acknowledges that an input frame was written, so that another may be sent.
    case taken
    /// The program has exited. The payload is its wait(2) status, in two bytes.
    case end
    /// The remote program has read from its standard input for the first time. Before this frame, the client only peeks at its
    /// own input; see `NonConsumingStdinReader`.
    case read

    /// The maximum size of an input frame, and the maximum number of unacknowledged frames. That much data is meant to fit into
    /// the connection's buffers, so that the two ends don't deadlock.
    package static let (inputBytes, window) = (32 << 10, 4)

    package func encodeFrame(payload bytes: some Sequence<UInt8>) -> [UInt8] { [rawValue] + bytes }
    package func frame(numbers: [UInt16]) -> [UInt8] {
        encodeFrame(payload: numbers.flatMap { [UInt8($0 >> 8), UInt8($0 & 0xFF)] })
    }

    package static func payloadNumber(at index: Int, in frame: [UInt8]) -> UInt16 {
        frame.dropFirst(1 + 2 * index).prefix(2).reduce(0) { $0 << 8 | UInt16($1) }
    }
}
