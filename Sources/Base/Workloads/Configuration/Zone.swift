// A host's location, as its operator names it: hosts of one zone are close to each other.
//
// A host's node knows its zone, by its config file or by the host's labels, and tells its sidecars. Each announces it
// with itself, so that callers find the near ones.

import Primitives

package struct Zone: Hashable, Comparable, Sendable, CustomStringConvertible {
    /// In lower case, since `EU-1` and `eu-1` mean the same zone.
    package let name: String

    /// As a label of Kubernetes: letters and digits, with `-`, `_` and `.` between them. Nil for anything else.
    package init?(_ text: String) {
        let bytes = Array(text.lowercased().utf8)
        guard (1...Limits.zoneBytesMaximum).contains(bytes.count), let first = bytes.first,
            let last = bytes.last, NetworkLiteral.isAlphanumeric(first), NetworkLiteral.isAlphanumeric(last),
            bytes.allSatisfy({ NetworkLiteral.isAlphanumeric($0) || "-_.".utf8.contains($0) })
        else { return nil }
        name = String(decoding: bytes, as: UTF8.self)
    }

    /// The zone of a host with these labels; Kubernetes' names for the label count, too.
    package init?(labels: [String: String]) {
        guard let text = Zone.labels.lazy.compactMap({ labels[$0] }).first else { return nil }
        self.init(text)
    }

    /// The labels that name a zone. The first one that a host has counts.
    package static let labels = [
        "zone", "topology.kubernetes.io/zone", "failure-domain.beta.kubernetes.io/zone",
    ]

    package init(parsing text: String) throws(ConfigurationError) {
        guard let zone = Zone(text) else {
            throw ConfigurationError(
                "\"\(text)\" is not a valid zone name",
                fix: "write letters and digits with - _ . between them, such as eu-west-1a, "
                    + "up to \(Limits.zoneBytesMaximum) characters")
        }
        self = zone
    }

    package var description: String { name }

    package static func < (left: Zone, right: Zone) -> Bool { left.name < right.name }
}

extension Limits {
    /// As the value of a label in Kubernetes.
    package static let zoneBytesMaximum = 63
}
