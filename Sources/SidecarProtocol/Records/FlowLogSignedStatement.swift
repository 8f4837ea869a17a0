// Signatures of flow records: the contents of a signature line, and when one is written.
//
// Theory of operation
//
//   The lines of a records file form a hash chain, which anyone could recompute. The sidecar therefore signs the
//   chain in separate lines, with the Ed25519 key in its certificate. It signs when it starts writing (which also
//   covers what an earlier sidecar left unsigned), after every `Limits.recordSignatureLines` lines, one minute
//   after an unsigned line, before the file is rotated, and when it exits. Each signature line includes the leaf
//   and issuer certificates, so it can be verified on its own, whichever keys were used before and after.
//
//   A signature covers the chain hash of the preceding line, and thereby all earlier lines.

import Identity
import Primitives

/// The data that a signature line in a sidecar's connection log signs. The line itself also contains the instance's ID, the
/// sidecar's number within the instance (`incarnation`), and the time.
package struct FlowLogSignedStatement: Hashable, Sendable {
    /// Why the signature was written at this point.
    package enum SigningReason: String, Hashable, Sendable, CaseIterable {
        /// A sidecar starts writing at this point.
        case begin
        case periodic
        /// The file is full, and another one follows it.
        case rotation
        /// The sidecar exited normally, and wrote nothing after this line.
        case end
    }

    package var mark: SigningReason
    package var instance: InstanceID
    package var incarnation: UInt64
    package var time: WallTime
    /// The 32-byte chain hash of the preceding line, or zeros if there is none.
    package var chain: [UInt8]

    package init(
        mark: SigningReason, instance: InstanceID, incarnation: UInt64, time: WallTime, chain: [UInt8]
    ) {
        self.mark = mark
        self.instance = instance
        self.incarnation = incarnation
        self.time = time
        self.chain = chain
    }

    /// Returns the 64-byte signature of this statement.
    package func signature(by key: SigningKeyPair) -> [UInt8] {
        SignedBytes(body: body, context: .records, signedBy: key).signature
    }

    package func isValid(signature: [UInt8], by key: SigningPublicKey) -> Bool {
        let signed = CBOR.array([.bytes(body), .bytes(signature)]).encoded()
        guard let signed = try? SignedBytes(canonical: signed) else { return false }
        return signed.isValid(context: .records, signedBy: key)
    }

    /// The bytes that are signed, as a canonical CBOR array: format version, reason for signing, instance ID, the sidecar's
    /// number within the instance, milliseconds since 1970, and the hash that covers the preceding lines.
    private var body: [UInt8] {
        CBOR.array([
            .unsigned(1), .text(mark.rawValue), .bytes(instance.bytes), .unsigned(incarnation),
            .unsigned(UInt64(bitPattern: time.milliseconds)), .bytes(chain),
        ]).encoded()
    }
}

/// Signs the lines of one sidecar's connection log, and decides when a signature is due.
package struct FlowLogSigner: Sendable {
    private let instance: InstanceID
    private let incarnation: UInt64
    private var key: SigningKeyPair?
    /// The leaf and its issuer's certificate, as encoded.
    package private(set) var certificates: [[UInt8]] = []
    private var hasBegun = false
    private var unsignedLines = 0
    /// When the first unsigned line was written.
    private var unsignedSince: MonotonicTime?

    package init(instance: InstanceID, incarnation: UInt64) {
        self.instance = instance
        self.incarnation = incarnation
    }

    /// Signs with this certificate's key from now on.
    package mutating func setSigningCredential(_ credential: Credential) {
        key = credential.signingKey
        certificates = ([credential.certificate] + credential.chain).map(\.encoded)
    }

    /// The reason why a signature must be written before the next log line, or nil if no signature is due.
    package var dueSignature: FlowLogSignedStatement.SigningReason? {
        guard key != nil else { return nil }
        if !hasBegun { return .begin }
        return unsignedLines >= Limits.recordSignatureLines ? .periodic : nil
    }

    /// The time by which the unsigned lines must be signed, or nil if there are none or there is no key yet.
    package var deadline: MonotonicTime? {
        guard key != nil else { return nil }
        return unsignedSince.map { $0 + Limits.recordSignatureInterval }
    }

    package var hasUnsignedLines: Bool { key != nil && unsignedLines > 0 }

    package mutating func recordLineWritten(at now: MonotonicTime) {
        unsignedLines += 1
        if unsignedSince == nil { unsignedSince = now }
    }

    /// Signs all lines written so far.
    ///
    /// - Parameter chain: the chain hash of the preceding line.
    /// - Returns: the statement and its signature, or nil if there is no certificate yet.
    package mutating func signWrittenLines(
        reason mark: FlowLogSignedStatement.SigningReason, chainHash chain: [UInt8], at now: Now
    ) -> (statement: FlowLogSignedStatement, signature: [UInt8])? {
        guard let key else { return nil }
        hasBegun = true
        unsignedLines = 0
        unsignedSince = nil
        let statement = FlowLogSignedStatement(
            mark: mark, instance: instance, incarnation: incarnation, time: now.wall, chain: chain)
        return (statement, statement.signature(by: key))
    }
}

extension Limits {
    /// The maximum number of record lines between two signatures.
    package static let recordSignatureLines = 64
    /// The maximum time for which a record line stays unsigned.
    package static let recordSignatureInterval = MonotonicTime.Duration.seconds(60)
}
