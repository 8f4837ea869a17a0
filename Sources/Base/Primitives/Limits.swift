/// The list of limits, which the modules above extend by their own. Each is tested at its value and one past
/// it; a full queue refuses.
package enum Limits {
    /// Levels below the outermost item of a CBOR encoding.
    package static let cborDepthMaximum = 8
    /// The size of a gossip message: a frame of one record.
    package static let stateMessageBytesMaximum = 60_000
}
