// The session between a joining host and the host that invited it: one handshake, one request and one response.
//
//   joining host                                inviting host's node
//   preamble, psk e, tag         ─────────▶     pattern NNpsk0? known invitation ID? valid tag?
//                                ◀─────────     e ee
//   JoinRequest                  ─────────▶
//                                ◀─────────     JoinAnswer
//
// The tag's key and the handshake's pre-shared key are derived from the invitation's secret, so a party without the join token
// can neither get a response nor forge one. The ephemeral keys protect the exchange from anyone who reads the token later. After
// the first flight, every message has a 2-byte length prefix.
//
// The session does no I/O. Its owner passes in received bytes, and sends the result of `takeOutput`.

import Identity
import Primitives

package struct JoinSession {
    private enum Phase {
        case awaitingFirstFlight
        case awaitingAnswer(HandshakeState)
        case established(NoiseTransportKeys)
        case failed
    }

    private let secret: InvitationSecret
    private let ephemeral: X25519KeyPair
    private var phase = Phase.awaitingFirstFlight
    /// The received bytes of an incomplete message.
    private var input: [UInt8] = []
    private var output: [UInt8] = []

    /// Creates the inviting host's side of the session.
    ///
    /// - Parameter ephemeral: a fresh key pair that is used for this session only.
    package init(answering secret: InvitationSecret, ephemeral: X25519KeyPair) {
        self.secret = secret
        self.ephemeral = ephemeral
    }

    /// Creates the joining host's side of the session. The first handshake message is immediately available from `takeOutput`.
    package init(joiningBy secret: InvitationSecret, ephemeral: X25519KeyPair) throws(SessionError) {
        self.init(answering: secret, ephemeral: ephemeral)
        let versions = HandshakePreamble.versions
        let preamble = HandshakePreamble(
            pattern: .invitation, offered: versions, chosen: versions.upperBound,
            domain: secret.opaqueDomainID,
            topic: JoinSession.topic)
        var state = makeHandshakeState(preamble, isInitiator: true)
        do {
            output = InitialHandshakePacket.encode(
                preamble, message: try state.writeMessage(payload: []), key: secret.tagKey)
        } catch { throw .handshake(error) }
        phase = .awaitingAnswer(state)
    }

    package var isEstablished: Bool {
        if case .established = phase { return true }
        return false
    }

    package mutating func takeOutput() -> [UInt8] {
        defer { output = [] }
        return output
    }

    /// Processes received bytes, and returns the complete messages, decrypted.
    package mutating func receive(_ bytes: [UInt8]) throws(SessionError) -> [[UInt8]] {
        input += bytes
        var messages: [[UInt8]] = []
        do throws(SessionError) {
            while let unit = try nextFrame() {
                if let message = try processFrame(unit) { messages.append(message) }
            }
        } catch {
            phase = .failed
            input = []
            output = []
            throw error
        }
        return messages
    }

    package mutating func send(_ message: [UInt8]) throws(SessionError) {
        guard case .established(var transport) = phase else { throw .handshake(.outOfTurn) }
        do { appendFrameToOutput(try transport.send.encrypt(associatedData: [], plaintext: message)) } catch {
            throw .record(error)
        }
        phase = .established(transport)
    }

    // MARK: Framing

    private mutating func nextFrame() throws(SessionError) -> [UInt8]? {
        var (head, count) = (0, 0)
        switch phase {
        case .failed: return nil
        case .awaitingFirstFlight:
            let beginning = Array(input.prefix(5))
            let flight = try beginning.withBytes { (raw) throws(SessionError) in
                try InitialHandshakePacket.totalByteCount(startingWith: raw)
            }
            guard let flight else { return nil }
            count = flight
        case .awaitingAnswer, .established:
            guard input.count >= 2 else { return nil }
            head = 2
            count = Int(input[0]) << 8 | Int(input[1])
            guard (ChaChaPoly.tagByteCount...Limits.joinMessageBytesMaximum).contains(count) else {
                throw .recordLength(count)
            }
        }
        guard input.count >= head + count else { return nil }
        defer { input.removeFirst(head + count) }
        return Array(input[head..<(head + count)])
    }

    private mutating func appendFrameToOutput(_ unit: [UInt8]) {
        output.appendBigEndian(UInt16(truncatingIfNeeded: unit.count))
        output += unit
    }

    private mutating func processFrame(_ unit: [UInt8]) throws(SessionError) -> [UInt8]? {
        switch phase {
        case .awaitingFirstFlight: try respondToFirstHandshakeMessage(InitialHandshakePacket(parsing: unit))
        case .awaitingAnswer(var state):
            do { _ = try state.readMessage(unit) } catch { throw .handshake(error) }
            phase = .established(state.split())
        case .established(var transport):
            let message: [UInt8]
            do { message = try transport.receive.decrypt(associatedData: [], ciphertext: unit) } catch {
                throw .record(error)
            }
            phase = .established(transport)
            return message
        case .failed: break
        }
        return nil
    }

    // MARK: The handshake

    private mutating func respondToFirstHandshakeMessage(_ flight: InitialHandshakePacket)
        throws(SessionError)
    {
        let preamble = flight.preamble
        guard preamble.pattern == .invitation else { throw .malformedPreamble }
        guard preamble.domain == secret.opaqueDomainID else { throw .otherDomain }
        guard flight.hasValidTag(for: secret.tagKey) else { throw .wrongPreambleTag }
        guard highestCommonVersion(preamble.offered, HandshakePreamble.versions) == preamble.chosen else {
            throw .version(chosen: preamble.chosen, peer: preamble.offered)
        }
        var state = makeHandshakeState(preamble, isInitiator: false)
        do {
            _ = try state.readMessage(flight.message)
            appendFrameToOutput(try state.writeMessage(payload: []))
        } catch { throw .handshake(error) }
        phase = .established(state.split())
    }

    private func makeHandshakeState(_ preamble: HandshakePreamble, isInitiator: Bool) -> HandshakeState {
        HandshakeState(
            pattern: .NNpsk0, initiator: isInitiator, prologue: preamble.encoded, s: nil, e: ephemeral,
            rs: nil, presharedKeys: [secret.presharedKey])
    }

    /// The fixed, all-zero value of the topic ID field at the start of every join handshake.
    private static let topic = TopicID([UInt8](repeating: 0, count: 16))!
}

extension Limits {
    /// The maximum size of an encrypted join request or response, enough for a grant with the largest trust bundle.
    package static let joinMessageBytesMaximum = 16_384
}
