// A host's location, as its operator names it. Hosts in the same zone are close to each other.
//
// A node gets its zone from its config file or its host's labels, and passes it to its sidecars. Each sidecar includes the zone
// in its announcements, so that callers can find nearby instances.

import Primitives

package struct Zone: Hashable, Comparable, Sendable, CustomStringConvertible {
    /// The zone's name in lower case, because `EU-1` and `eu-1` mean the same zone.
    package let name: String

    /// Parses a zone in the syntax of a Kubernetes label value: letters and digits, with `-`, `_` and `.` between them. Returns
    /// nil for anything else.
    package init?(_ text: String) {
        let bytes = Array(text.lowercased().utf8)
        guard (1...Limits.zoneBytesMaximum).contains(bytes.count), let first = bytes.first,
            let last = bytes.last, NetworkAddressSyntax.isAlphanumeric(first),
            NetworkAddressSyntax.isAlphanumeric(last),
            bytes.allSatisfy({ NetworkAddressSyntax.isAlphanumeric($0) || "-_.".utf8.contains($0) })
        else { return nil }
        name = String(decoding: bytes, as: UTF8.self)
    }

    /// Reads the zone from a host's labels. Kubernetes' names for the zone label are accepted too.
    package init?(labels: [String: String]) {
        guard let text = Zone.labels.lazy.compactMap({ labels[$0] }).first else { return nil }
        self.init(text)
    }

    /// The host labels that specify a zone, in order of precedence.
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
    /// The maximum length of a zone's name, which is the same as for a Kubernetes label value.
    package static let zoneBytesMaximum = 63
}
