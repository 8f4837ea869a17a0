import Primitives

/// A parsed and indexed policy. That work is slow for many rules, and needs only the policy's bytes.
///
/// 100,000 rules measured 1.3 s to read and 0.5 s to index, in which an event loop would move nothing.
package struct ReadPolicy: Sendable {
    @Boxed package private(set) var signed: SignedPolicy
    @Boxed package private(set) var compiled: CompiledPolicy

    package init(canonical bytes: [UInt8]) throws(PolicyError) {
        let signed = try SignedPolicy(canonical: bytes)
        self.signed = signed
        compiled = CompiledPolicy(signed)
    }
}

extension Limits {
    /// A policy of more bytes is read beside the event loop.
    package static let policyReadAtOnceBytesMaximum = 32 << 10
}
