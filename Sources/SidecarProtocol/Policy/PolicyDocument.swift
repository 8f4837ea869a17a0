// The contents of a trust domain's signed policy. docs/internals/wire.md describes its wire format.
//
// Theory of operation
//
//   A domain normally has one policy, numbered by its epoch. An operator writes it and signs it with a policy key
//   that a root certifies. It spreads between sidecars and between nodes, which compare its head (epoch and hash).
//   The policy applies in addition to the configurations at both ends of a flow: a deny rule overrides what they
//   allow, and an allow rule is also required if `unmatched` says so. It can never allow what they don't.
//
//   New document fields follow the compatibility rule of `VersionedCBORFields`. Rules and their parties don't: ignoring
//   an unknown condition would make a rule match too much, so an unknown field there invalidates the whole document.
//
//   Rules about individual channels or requests are in separate lists, which older readers skip. So are links, and the rules and
//   locks that name pools. An older reader admits no workload of another pool, and so doesn't need them.
//
//   Each rule is embedded as a byte string with its own canonical encoding, so that a reader of 100,000 rules
//   holds only one of them as a parsed tree at a time.

import Identity
import Primitives

package struct PolicyDocument: Hashable, Sendable {
    package enum EnforcementMode: UInt64, Hashable, Sendable, CaseIterable {
        /// The policy is evaluated and its denials are recorded, but no flow is blocked.
        case audit = 0
        case enforce = 1

        package var name: String { self == .audit ? "audit" : "enforce" }
    }

    /// How the policy treats a connection that none of its rules matches.
    package enum UnmatchedFlowAction: UInt64, Hashable, Sendable, CaseIterable {
        /// The flow is denied. It needs an allow rule in the policy, in addition to both workloads' configurations.
        case deny = 0
        /// The configurations of the two workloads decide whether the connection is allowed. The policy can only deny further
        /// connections.
        case configs = 1

        package var name: String { self == .deny ? "deny" : "configs" }
    }

    /// How hosts discover each other, in addition to the settings in each host's `node.yaml`.
    package enum HostDiscoveryMode: Hashable, Sendable, CaseIterable {
        case configs
        case internet

        package var name: String { self == .configs ? "configs" : "internet" }
    }

    package var trustDomain: TrustDomainID
    /// The policy's version number, starting at 1. A higher epoch normally replaces a lower one.
    package var epoch: UInt64
    package var issuedAt: WallTime
    package var mode: EnforcementMode
    package var unmatched: UnmatchedFlowAction
    package var rules: [PolicyRule] = []
    /// The rules about individual pub/sub channels. Added in a later schema.
    package var channelRules: [PolicyRule] = []
    /// The rules about individual HTTP requests. Added in a later schema.
    package var requestRules: [PolicyRule] = []
    package var revocations: [PolicyRevocation] = []
    package var locks: [PolicyLock] = []
    /// The keys that may sign policy heartbeats. If there are any keys, an enforced policy allows connections within the mesh
    /// only while the latest heartbeat is younger than `Limits.lease`, or during the grace period for the first heartbeat.
    package var freshnessKeys: [SigningPublicKey] = []
    /// The epoch and hash of earlier policies that this document replaces, including policies that conflicted with each other. At
    /// most `Limits.policySettlesMaximum` are listed.
    package var settles: [PolicyEpochAndHash] = []
    /// The traffic splits between workload versions. Added in a later schema, and skipped by older readers.
    package var splits: [TrafficSplit] = []
    /// Whether hosts also search for each other on the internet. Added in a later schema.
    package var discovery = HostDiscoveryMode.configs
    /// The domain's permanent name as a pool. A policy file doesn't set or remove the name. Added in a later schema.
    package var poolName: PoolName?
    /// The links to other pools, which a policy file doesn't change either. Added in a later schema.
    package var links: [PoolLink] = []
    /// A history of changes, used to merge policies that different hosts signed concurrently. Added in a later schema.
    package var ledger: ConcurrentPolicyMergeLedger?
    package internal(set) var version = WireFormatVersion()
    /// The fields of a later format version, preserved unchanged.
    package internal(set) var unknown: [CBOR.Pair] = []

    package var ruleCount: Int { rules.count + channelRules.count + requestRules.count }

    /// The rules for flows, channels and HTTP requests together. The setter puts each rule into the list for its kind, with the
    /// rules about other pools last, which is their order after decoding.
    package var allRules: [PolicyRule] {
        get { rules + channelRules + requestRules }
        set {
            let ordered: [PolicyRule] = newValue.filter { !$0.namesPools } + newValue.filter(\.namesPools)
            rules = ordered.filter { $0.kind == .flows }
            channelRules = ordered.filter { $0.kind == .channels }
            requestRules = ordered.filter { $0.kind == .requests }
        }
    }

    package init(
        trustDomain: TrustDomainID, epoch: UInt64, issuedAt: WallTime, mode: EnforcementMode,
        unmatched: UnmatchedFlowAction
    ) {
        self.trustDomain = trustDomain
        self.epoch = epoch
        self.issuedAt = issuedAt
        self.mode = mode
        self.unmatched = unmatched
    }
}

extension PolicyDocument {
    /// The ids of revoked issuers, policy keys, operators' keys and guest tokens; empty in audit mode.
    package var revokedKeyIDs: Set<[UInt8]> {
        guard mode == .enforce else { return [] }
        return Set(revocations.compactMap { if case .issuer(let keyID) = $0.subject { keyID } else { nil } })
    }
}

/// A policy entry that withdraws all rights of the matching certificates. Unlike the temporary `PolicyLock`, it doesn't expire.
package struct PolicyRevocation: Hashable, Sendable {
    package enum Subject: Hashable, Sendable, CustomStringConvertible {
        case identity(WorkloadName)
        case instance(InstanceID)
        /// The key id (16 bytes) of a host's certificate authority or of a key that signs policies or deployments. May also be
        /// the ID of a token
        /// with which containers join the domain.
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

/// A temporary block of all flows from or to the matching workloads, except their flows to destinations outside the mesh.
package struct PolicyLock: Hashable, Sendable {
    package var pattern: PeerPattern
    package var until: WallTime
    package var reason: String

    package init(_ pattern: IdentityPattern, until: WallTime, reason: String) {
        self.init(peers: PeerPattern(pattern), until: until, reason: reason)
    }

    package init(peers pattern: PeerPattern, until: WallTime, reason: String) {
        self.pattern = pattern
        self.until = until
        self.reason = reason
    }
}

extension Limits {
    /// The maximum size of a signed policy, enough for 100,000 rules of 160 bytes and the other fields.
    package static let policyBytesMaximum = 16 << 20
    package static let policyRulesMaximum = 100_000
    package static let policyChannelRulesMaximum = 4_096
    package static let policyRequestRulesMaximum: Int = 1_024
    package static let policyRevocationsMaximum = 65_536
    package static let policyLocksMaximum = 4_096
    /// The maximum number of links in a policy. A merge of concurrent policies may exceed `poolLinksMaximum`.
    package static let policyLinksMaximum: Int = 2 * poolLinksMaximum
    package static let policyFreshnessKeysMaximum = 8
    /// The maximum length of a rule's name, in bytes.
    package static let policyNameBytesMaximum = 63
    /// The maximum length of the reason for a revocation or lock, in bytes.
    package static let policyReasonBytesMaximum = 128
    /// The maximum length of each list in a rule: either end's patterns, versions, executables and labels, and the topics,
    /// channels and requests.
    package static let policyListMaximum = 16
    package static let policyPortsMaximum = 64
    /// The maximum size of a policy's rule index. Each rule counts as the product of its source patterns, destination patterns
    /// and ports.
    package static let policyIndexEntriesMaximum = 4_000_000
}
