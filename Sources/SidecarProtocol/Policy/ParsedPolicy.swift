import Primitives

/// A parsed and indexed policy. Creating one is slow for many rules, but needs only the policy's bytes.
///
/// 100,000 rules took 1.3 s to parse and 0.5 s to index, which would stall an event loop.
package struct ParsedPolicy: Sendable {
    @Boxed package private(set) var signed: SignedPolicy
    @Boxed package private(set) var compiled: CompiledPolicy

    package init(canonical bytes: [UInt8]) throws(PolicyError) {
        let signed = try SignedPolicy(canonical: bytes)
        self.signed = signed
        compiled = CompiledPolicy(signed)
    }
}

extension Limits {
    /// The maximum size of a policy that a sidecar parses on its event loop after fetching it. The sidecar parses larger ones in
    /// the background.
    package static let policyReadAtOnceBytesMaximum = 32 << 10
}
