/// The first byte of a message about a program.
package enum ProgramFrame: UInt8 {
    /// Without bytes behind it: the end of the input.
    case input
    case output
    case error
    /// The signal's number.
    case signal
    /// Rows and columns, two bytes each.
    case size
    /// A frame of input was written, so another may come.
    case taken
    /// The status of wait(2), in two bytes.
    case end
    /// The program has read from the input that was only offered (`InputOffer`).
    case read

    /// Unanswered input fits into the connection's buffers, so the two ends never wait for each other.
    package static let (inputBytes, window) = (32 << 10, 4)

    package func with(_ bytes: some Sequence<UInt8>) -> [UInt8] { [rawValue] + bytes }
    package func with(numbers: [UInt16]) -> [UInt8] {
        with(numbers.flatMap { [UInt8($0 >> 8), UInt8($0 & 0xFF)] })
    }

    package static func number(_ index: Int, in frame: [UInt8]) -> UInt16 {
        frame.dropFirst(1 + 2 * index).prefix(2).reduce(0) { $0 << 8 | UInt16($1) }
    }
}
