// A condition that a person should know of while it lasts. Its text never holds a program's output, since it goes to other
// people's servers.

import Primitives
import Workloads

package struct Trouble: Hashable, Sendable {
    package enum Kind: String, Sendable, CaseIterable {
        case hostLost = "host-lost"
        case unhealthy, restarting, failed, disk, memory, backup, certificate, copy
        case setAside = "set-aside"
        case waiting, takeover, update, site
        case guestToken = "guest-token"
        case severalHomes = "several-homes"

        package var isOfService: Bool { self == .unhealthy || self == .restarting || self == .failed }

        /// The page of the manual that says what to do.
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
            case .certificate, .site: "docs/runbook/certificates.md"
            }
        }
    }

    package let kind: Kind
    /// A workload or volume as `NAMESPACE/NAME`, a certificate or a guest token; empty for a trouble of the host.
    package let name: String
    package let host: String
    package let text: String

    package init(_ kind: Kind, _ name: String = "", on host: String, _ text: String) {
        self.kind = kind
        self.name = name.cut(to: 200)
        self.host = host
        self.text = text.cut(to: Limits.historyTextBytesMaximum)
    }

    /// Equal for all reports of one trouble. A service has one, on however many hosts it fails.
    package var key: String {
        "\(kind.isOfService ? "service" : kind.rawValue) \(name.isEmpty ? host : name)"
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
        case .guestToken: "guest token \(name) needs replacing"
        case .certificate: "the certificate of \(name) is expiring"
        }
    }

    package var item: CBOR { .texts([kind.rawValue, name, host, text]) }

    /// Nil also for a kind of a later release.
    package init?(_ item: CBOR) {
        let parts = item.asArray?.compactMap(\.asText) ?? []
        guard parts.count >= 4, let kind = Kind(rawValue: parts[0]) else { return nil }
        self.init(kind, parts[1], on: parts[2].cut(to: 64), parts[3])
    }
}

/// The part of a heartbeat that alerts go by. Heartbeats aren't stored, so they also come from a host whose disk is full.
package struct HostReport: Hashable, Sendable {
    /// Of the host's last `ManagerRecord`; 0 where it has none.
    package let revision: UInt64
    package let troubles: [Trouble]

    package init(revision: UInt64, troubles: [Trouble]) {
        self.revision = revision
        self.troubles = Array(troubles.prefix(Limits.reportedTroublesMaximum))
    }

    package var item: CBOR { .array([.unsigned(revision), .array(troubles.map(\.item))]) }

    package init?(_ item: CBOR) {
        guard let fields = try? CBORFields(array: item, atLeast: 2), let revision = fields[0]?.asCounter
        else { return nil }
        self.init(revision: revision, troubles: fields.understood(1, as: Trouble.init))
    }
}

extension MeshPaths {
    /// The agent writes the troubles of the domain's services there.
    package var domainTroublesFile: String { alertsDirectory + "/domain" }
}

extension Limits {
    /// The most troubles that one host reports.
    package static let reportedTroublesMaximum = 64
}
