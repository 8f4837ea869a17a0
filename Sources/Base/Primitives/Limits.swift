/// The namespace for limits, which higher-level modules extend with their own.
package enum Limits {
    /// The maximum nesting depth below the outermost item of a CBOR encoding.
    package static let cborDepthMaximum = 8
    /// The maximum size of a message between replicas of a state store. A session sends such a message as a single frame in one
    /// encrypted record.
    package static let stateMessageBytesMaximum = 60_000
}
