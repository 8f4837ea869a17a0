/// The namespace for limits, which higher-level modules extend with their own.
package enum Limits {
    /// The maximum nesting depth below the outermost item of a CBOR encoding.
    package static let cborDepthMaximum = 8
    /// The maximum size of a state gossip message, which is one frame in one record.
    package static let stateMessageBytesMaximum = 60_000
}
