import Primitives

/// Limits on sockets and files that apply to both the sidecar and the node.
extension Limits {
    /// The maximum number of concurrent connections to an admin socket, and the maximum size of a request body.
    package static let adminConnectionsMaximum = 32
    package static let adminBodyBytesMaximum = 65_536
    /// The maximum number of unanswered pings on one link.
    package static let linkPingsMaximum = 16
    /// The response to an outgoing HTTP POST is read only until its body exceeds this many bytes.
    package static let postAnswerBytesMaximum = 65_536
    /// The size in bytes above which a log file is rotated. One older file is kept.
    package static let logBytesMaximum = 1 << 20
}
