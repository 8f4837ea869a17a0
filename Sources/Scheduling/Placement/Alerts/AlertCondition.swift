// A problem that an operator should know about while it lasts. Its text must not contain a program's output, because it is sent
// to third-party servers.

import Primitives
import Workloads

package struct AlertCondition: Hashable, Sendable {
    package enum Kind: String, Sendable, CaseIterable {
        case hostLost = "host-lost"
        case unhealthy, restarting, failed, disk, memory, backup, certificate, copy
        case setAside = "set-aside"
        case waiting, takeover, update, site
        case guestToken = "guest-token"
        case severalHomes = "several-homes"
        case poolLink = "pool-link"
        case poolChange = "pool-change"

        package var concernsService: Bool { self == .unhealthy || self == .restarting || self == .failed }

        /// The path of the runbook page that explains how to fix this kind of problem.
        package var runbook: String {
            switch self {
            case .hostLost: "docs/runbook/host-lost.md"
            case .unhealthy, .restarting, .failed, .waiting: "docs/runbook/service-down.md"
            case .disk: "docs/runbook/disk-full.md"
            case .memory: "docs/runbook/out-of-memory.md"
            case .backup, .copy, .takeover: "docs/runbook/data-unprotected.md"
            case .setAside, .severalHomes: "docs/runbook/set-aside.md"
            case .update: "docs/runbook/failed-deploy.md"
            case .guestToken: "docs/runbook/guests.md"
            case .poolLink, .poolChange: "docs/runbook/pools.md"
            case .certificate, .site: "docs/runbook/certificates.md"
            }
        }
    }

    package let kind: Kind
    /// The subject of the problem: a workload or volume as `NAMESPACE/NAME`, a site, a certificate, a guest token or a pool. Empty for a
    /// problem of the host.
    package let name: String
    package let host: String
    package let text: String

    package init(_ kind: Kind, _ name: String = "", on host: String, _ text: String) {
        self.kind = kind
        self.name = name.truncated(to: 200)
        self.host = host
        self.text = text.truncated(to: Limits.historyTextBytesMaximum)
    }

    /// A key that is equal for all reports of the same problem. A failing service has one key, regardless of how many hosts it
    /// fails on.
    package var key: String {
        "\(kind.concernsService ? "service" : kind.rawValue) \(name.isEmpty ? host : name)"
    }

    package var title: String {
        switch kind {
        case .hostLost: "host \(host) is lost"
        case .unhealthy: "\(name) is unhealthy"
        case .restarting: "\(name) is restarting"
        case .failed: "\(name) has failed"
        case .disk: "the disk on \(host) is nearly full"
        case .memory: "\(host) is low on memory"
        case .backup: "the backup of \(name) is overdue"
        case .copy: "the copy of \(name) is overdue"
        case .setAside: "a volume copy was set aside as \(name)"
        case .severalHomes: "the volume \(name) has several home hosts"
        case .waiting: "\(name) waits"
        case .takeover: "no host can take over \(name)"
        case .update: "the update of \(name) is failing"
        case .site: name.isEmpty ? "\(host) is not serving its sites" : "\(name) has no certificate"
        case .poolLink: "the link to the pool \(name) is broken"
        case .poolChange: "the link to the pool \(name) has changed"
        case .guestToken: "guest token \(name) needs replacing"
        case .certificate: "the certificate of \(name) is expiring"
        }
    }

    package var item: CBOR { .texts([kind.rawValue, name, host, text]) }

    /// Decodes a problem. Returns nil if it is malformed or of a kind from a later release.
    package init?(_ item: CBOR) {
        let parts = item.asArray?.compactMap(\.asText) ?? []
        guard parts.count >= 4, let kind = Kind(rawValue: parts[0]) else { return nil }
        self.init(kind, parts[1], on: parts[2].truncated(to: 64), parts[3])
    }
}

/// The part of a host's heartbeat that reports its problems for alerts. Heartbeats aren't stored, so even a host with a full disk
/// can send them.
package struct HostAlertReport: Hashable, Sendable {
    /// The revision of the alert settings and ledger that this host last shared as a manager (`SignedAlertSettingsRecord`), or 0
    /// if it has shared none or isn't a manager.
    package let revision: UInt64
    package let troubles: [AlertCondition]

    package init(revision: UInt64, troubles: [AlertCondition]) {
        self.revision = revision
        self.troubles = Array(troubles.prefix(Limits.reportedTroublesMaximum))
    }

    package var item: CBOR { .array([.unsigned(revision), .array(troubles.map(\.item))]) }

    package init?(_ item: CBOR) {
        guard let fields = try? CBORFields(array: item, atLeast: 2), let revision = fields[0]?.asCounter
        else { return nil }
        self.init(
            revision: revision, troubles: fields.arrayElementsSkippingInvalid(1, as: AlertCondition.init))
    }
}

extension MeshPaths {
    /// The file to which the domain's agent writes the problems of the domain's services.
    package var domainTroublesFile: String { alertsDirectory + "/domain" }
}

extension Limits {
    /// The maximum number of problems that one host reports.
    package static let reportedTroublesMaximum = 64
}
