// The signed policy of a trust domain: what it says. Its form on the wire is in docs/internals/wire.md.
//
// Theory of operation
//
//   A domain has one policy at a time, numbered by its epoch. It is written by an operator, signed with a
//   policy key that a root certifies, and spread from sidecar to sidecar and from node to node by its
//   head. It stands beside the configurations of both ends of a flow: a deny rule takes away what they
//   allow, an allow rule is needed besides them where `unmatched` says so. Nothing in a policy can give
//   what the configurations don't.
//
//   The document grows by the rule of `VersionedFields`. Rules and parties don't: a condition that a
//   reader doesn't know would make a rule match more than it was meant to, so any unknown field of theirs
//   refuses the whole document.
//
//   Rules about single channels or requests are lists of their own, which an earlier reader skips.
//
//   Rules lie in the document as byte strings, each a canonical item of its own, so that a reader of a
//   hundred thousand holds one of them at a time as a tree.

import Identity
import Primitives

package struct PolicyDocument: Hashable, Sendable {
    package enum Mode: UInt64, Hashable, Sendable, CaseIterable {
        /// Decides, and records what it would have done; cuts nothing.
        case audit = 0
        case enforce = 1

        package var name: String { self == .audit ? "audit" : "enforce" }
    }

    /// The verdict for a flow that no rule matches.
    package enum Unmatched: UInt64, Hashable, Sendable, CaseIterable {
        /// Refused: a flow needs an allow rule of the policy besides both configurations.
        case deny = 0
        /// As the configurations say: the policy only takes away.
        case configs = 1

        package var name: String { self == .deny ? "deny" : "configs" }
    }

    /// How hosts find each other, besides what each one's own `node.yaml` says.
    package enum Discovery: Hashable, Sendable, CaseIterable {
        case configs
        case internet

        package var name: String { self == .configs ? "configs" : "internet" }
    }

    package var trustDomain: TrustDomainID
    /// From 1 up; a higher one replaces a lower one.
    package var epoch: UInt64
    package var issuedAt: WallTime
    package var mode: Mode
    package var unmatched: Unmatched
    package var rules: [PolicyRule] = []
    /// Rules that name channels; of a later schema.
    package var channelRules: [PolicyRule] = []
    /// Rules that name requests; of a later schema, too.
    package var requestRules: [PolicyRule] = []
    package var revocations: [PolicyRevocation] = []
    package var locks: [PolicyLock] = []
    /// Where there are any, a flow also needs a beacon signed with one of them, no older than the lease.
    package var freshnessKeys: [SigningPublicKey] = []
    /// Heads of earlier epochs that this document replaces, also where they stood against each other.
    package var settles: [PolicyHead] = []
    /// Shares of versions; of a later schema, and skipped by readers that don't know them.
    package var splits: [TrafficSplit] = []
    /// Of a later schema, too.
    package var discovery = Discovery.configs
    /// The history by which concurrent policies are merged; of a later schema, too.
    package var ledger: PolicyLedger?
    package internal(set) var version = StructureVersion()
    /// Fields of a later version, kept as they came.
    package internal(set) var unknown: [CBOR.Pair] = []

    package var ruleCount: Int { rules.count + channelRules.count + requestRules.count }

    /// The rules of all kinds. Setting them sorts each into its list.
    package var allRules: [PolicyRule] {
        get { rules + channelRules + requestRules }
        set {
            rules = newValue.filter { $0.kind == .flows }
            channelRules = newValue.filter { $0.kind == .channels }
            requestRules = newValue.filter { $0.kind == .requests }
        }
    }

    package init(
        trustDomain: TrustDomainID, epoch: UInt64, issuedAt: WallTime, mode: Mode, unmatched: Unmatched
    ) {
        self.trustDomain = trustDomain
        self.epoch = epoch
        self.issuedAt = issuedAt
        self.mode = mode
        self.unmatched = unmatched
    }
}

extension PolicyDocument {
    /// The ids of revoked issuers, policy keys and operators' keys; empty in audit mode.
    package var revokedKeyIDs: Set<[UInt8]> {
        guard mode == .enforce else { return [] }
        return Set(revocations.compactMap { if case .issuer(let keyID) = $0.subject { keyID } else { nil } })
    }
}

/// A permanent withdrawal of all of a certificate's rights.
package struct PolicyRevocation: Hashable, Sendable {
    package enum Subject: Hashable, Sendable, CustomStringConvertible {
        case identity(WorkloadName)
        case instance(InstanceID)
        /// The key id (16 bytes) of an issuer or a policy key, or the ID of a guest token.
        case issuer(keyID: [UInt8])
        /// A single certificate, by its serial number.
        case serial(UInt64)

        package var description: String {
            switch self {
            case .identity(let name): "identity \(name)"
            case .instance(let id): "instance \(id)"
            case .issuer(let keyID): "issuer \(keyID.hex)"
            case .serial(let number): "serial \(number)"
            }
        }
    }

    package var subject: Subject
    package var reason: String

    package init(_ subject: Subject, reason: String) {
        self.subject = subject
        self.reason = reason
    }
}

/// A temporary block of all flows from or to the matching workloads.
package struct PolicyLock: Hashable, Sendable {
    package var pattern: IdentityPattern
    package var until: WallTime
    package var reason: String

    package init(_ pattern: IdentityPattern, until: WallTime, reason: String) {
        self.pattern = pattern
        self.until = until
        self.reason = reason
    }
}

extension Limits {
    /// A signed policy: 100,000 rules of 160 bytes, and room for the rest.
    package static let policyBytesMaximum = 16 << 20
    package static let policyRulesMaximum = 100_000
    package static let policyChannelRulesMaximum = 4_096
    package static let policyRequestRulesMaximum: Int = 1_024
    package static let policyRevocationsMaximum = 65_536
    package static let policyLocksMaximum = 4_096
    package static let policyFreshnessKeysMaximum = 8
    /// The name of a rule.
    package static let policyNameBytesMaximum = 63
    /// Why something is revoked or locked.
    package static let policyReasonBytesMaximum = 128
    /// The limit for each list of a rule: an end's patterns, versions, executables and labels; topics; channels; requests.
    package static let policyListMaximum = 16
    package static let policyPortsMaximum = 64
    /// Entries of the index that a policy is decided by: patterns of both ends multiplied, and ports.
    package static let policyIndexEntriesMaximum = 4_000_000
}
