import Identity
import Primitives

/// Why a session ends before its time. Whatever a peer sends can lead here, and to nothing worse.
package enum SessionError: Error, Equatable, Sendable {
    /// The first bytes aren't a preamble of mesh/1.
    case malformedPreamble
    /// The preamble's tag wasn't made with any of our static keys.
    case wrongPreambleTag
    /// This very first flight was answered before: somebody recorded it.
    case repeatedFirstFlight
    /// The preamble names another trust domain.
    case otherDomain
    /// The version that the peer chose isn't the highest in common.
    case version(chosen: UInt8, peer: ClosedRange<UInt8>)
    /// No version is in common.
    case noCommonVersion(peer: ClosedRange<UInt8>)
    /// A message of the handshake can't be read or written.
    case handshake(NoiseError)
    case handshakePayload(CBORError)
    /// The peer's certificates don't verify.
    case untrusted(String)
    /// The certificate is in order, but it's another workload's.
    case otherIdentity(expected: String, found: String)
    case handshakeTimeout
    /// The length of a record, or of a handshake's message, is impossible.
    case recordLength(Int)
    /// A record isn't authentic: a bit was changed, or records were lost, repeated or reordered.
    case record(NoiseError)
    case truncatedFrame
    case unknownFrame(type: UInt8)
    case malformedFrame(type: UInt8)
    /// A frame on a stream that the peer never opened, or can't open.
    case unexpectedStream(StreamID)
    case creditExceeded(StreamID)
    /// A frame of a re-handshake that nothing led to, or that isn't the last of its record.
    case unexpectedRekey
    case silence
    /// A node's message makes no sense.
    case malformedMessage(CBORError)
    /// A node sends more records than it may.
    case tooManyRecords
    /// A session of nodes has lasted its time; a new one takes its place.
    case over

    package var closeReason: CloseReason {
        switch self {
        case .untrusted, .otherIdentity, .wrongPreambleTag, .repeatedFirstFlight, .otherDomain: .untrusted
        case .handshakeTimeout, .silence, .over: .sessionLost
        case .malformedPreamble, .version, .noCommonVersion, .handshake, .handshakePayload, .recordLength,
            .record, .truncatedFrame, .unknownFrame, .malformedFrame, .unexpectedStream, .creditExceeded,
            .unexpectedRekey, .malformedMessage, .tooManyRecords:
            .protocolError
        }
    }
}

extension SessionError: CustomStringConvertible {
    package var description: String {
        switch self {
        case .malformedPreamble: "the peer is not using the mesh/1 protocol"
        case .wrongPreambleTag: "the peer's handshake is for a different key"
        case .repeatedFirstFlight: "the handshake is a replay"
        case .otherDomain: "the peer belongs to another trust domain"
        case .version(let chosen, let peer):
            "the peer chose protocol version \(chosen), not the highest common version (it supports \(peer))"
        case .noCommonVersion(let peer): "no common protocol version: the peer supports \(peer)"
        case .handshake(let error): "handshake failed: \(error)"
        case .handshakePayload(let error): "malformed handshake payload: \(error)"
        case .untrusted(let why): "the peer isn't trusted: \(why)"
        case .otherIdentity(let expected, let found): "the peer is \(found), expected \(expected)"
        case .handshakeTimeout: "handshake timed out"
        case .recordLength(let length): "invalid record length: \(length) bytes"
        case .record(let error): "a record was modified, lost or replayed in transit: \(error)"
        case .truncatedFrame: "truncated frame"
        case .unknownFrame(let type): "unknown frame type 0x\([type].hex)"
        case .malformedFrame(let type): "malformed frame of type 0x\([type].hex)"
        case .unexpectedStream(let stream): "received a frame on stream \(stream.number), which isn't open"
        case .creditExceeded(let stream): "stream \(stream.number) exceeded its flow control credit"
        case .unexpectedRekey: "unexpected rekey frame"
        case .silence: "the peer stopped responding"
        case .malformedMessage(let error): "malformed message: \(error)"
        case .tooManyRecords: "received too many records at once"
        case .over: "the session has reached its maximum age"
        }
    }
}
