import Identity
import Primitives

/// The reason why a session failed or expired.
package enum SessionError: Error, Equatable, Sendable {
    /// The first bytes aren't a preamble of mesh/1.
    case malformedPreamble
    /// The authentication tag in the connection's first bytes doesn't match any of this side's keys.
    case wrongPreambleTag
    /// The first handshake message is a replay of one that was already answered.
    case repeatedFirstFlight
    /// The preamble names another trust domain.
    case otherDomain
    /// The protocol version that was chosen isn't the highest one that both sides support.
    case version(chosen: UInt8, peer: ClosedRange<UInt8>)
    /// The two sides have no protocol version in common.
    case noCommonVersion(peer: ClosedRange<UInt8>)
    /// A message of the handshake can't be read or written.
    case handshake(NoiseError)
    case handshakePayload(CBORError)
    /// The peer's certificates don't verify.
    case untrusted(String)
    /// The peer's certificate is valid, but has a different identity than expected.
    case otherIdentity(expected: String, found: String)
    case handshakeTimeout
    /// A record or handshake message has an invalid length.
    case recordLength(Int)
    /// An encrypted record of the session couldn't be decrypted or encrypted. Normally the record was modified, or records were
    /// lost, repeated or reordered.
    case record(NoiseError)
    case truncatedFrame
    case unknownFrame(type: UInt8)
    case malformedFrame(type: UInt8)
    /// A frame refers to a stream that the peer never opened or may not open, or that doesn't accept such a frame.
    case unexpectedStream(StreamID)
    case creditExceeded(StreamID)
    /// A frame that changes the session's keys arrived out of sequence, or wasn't the last frame in its encrypted record.
    case unexpectedRekey
    case silence
    /// A message from a node can't be decoded.
    case malformedMessage(CBORError)
    /// Another host's node process has sent encrypted records faster than the session's rate limit allows.
    case tooManyRecords
    /// A session between nodes has reached its maximum age, or the peer's certificate has expired. The session must be replaced.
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
