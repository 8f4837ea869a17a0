// `alerts:`: the receivers of a domain's alerts. Their addresses and passwords are secrets.

import Identity
import Primitives
import Workloads

package struct AlertReceiver: Hashable, Sendable {
    package enum Form: String, Sendable, CaseIterable { case hook, ntfy, slack, discord, mail }

    package let form: Form
    /// The URL of the hook, or of the mail server.
    package let address: String
    /// Of mail.
    package var recipients: [String] = []
    /// `token`, `user`, `password`, `from`, `tls`.
    package var options: [String: String] = [:]
    /// Empty for all kinds.
    package var kinds: [String] = []
    /// Patterns of workloads; empty for all. Troubles of hosts pass in any case.
    package var names: [String] = []

    package init(_ form: Form, _ address: String) { (self.form, self.address) = (form, address) }

    /// It stays when a password changes, so that nothing is told again.
    package var id: String { String(CBOR.texts([form.rawValue, address] + recipients).shortHash, radix: 16) }

    /// `HOST` or `HOST:PORT` of the address, without a user or a password.
    package var server: String {
        let rest = address.range(ofFirst: "://").map { address[$0.upperBound...] } ?? ""
        let authority = rest.prefix { !"/?#".contains($0) }
        return String(
            authority[(authority.lastIndex(of: "@").map(authority.index(after:)) ?? authority.startIndex)...])
    }

    /// For people; it holds no secret.
    package var label: String {
        form == .mail ? "mail to \(recipients.joined(separator: ", "))" : "\(form.rawValue) at \(server)"
    }

    package func wants(_ trouble: Trouble) -> Bool {
        guard kinds.isEmpty || kinds.contains(trouble.kind.rawValue) else { return false }
        guard !names.isEmpty, let workload = trouble.workload else { return true }
        return names.contains { AlertReceiver.filter($0, matches: workload) }
    }

    /// A word without a slash names a project, or a workload of any project.
    package static func filter(_ name: String, matches workload: WorkloadName) -> Bool {
        (name.contains("/") ? [name] : ["\(name)/*", "*/\(name)"]).contains {
            (try? IdentityPattern(parsing: $0, namespace: "default", trustDomain: nil))?.matches(workload)
                == true
        }
    }

    var item: CBOR {
        .array([
            .text(form.rawValue), .text(address), .texts(recipients),
            .members(options.mapValues { .text($0) }),
            .texts(kinds), .texts(names),
        ])
    }

    init?(_ item: CBOR) {
        let parts = item.elements
        guard parts.count >= 6, let form = parts[0].asText.flatMap(Form.init), let address = parts[1].asText
        else { return nil }
        self.init(form, address)
        recipients = parts[2].elements.compactMap(\.asText)
        options = parts[3].members.compactMapValues(\.asText)
        (kinds, names) = (parts[4].elements.compactMap(\.asText), parts[5].elements.compactMap(\.asText))
    }
}

package struct AlertSettings: Hashable, Sendable {
    package var receivers: [AlertReceiver] = []
    /// When they were applied, and later than that of the settings which they replace. 0 before the first.
    package var time = WallTime(seconds: 0)

    package init() {}

    /// All hosts come to the same answer.
    package func replaces(_ other: AlertSettings) -> Bool {
        time == other.time ? other.encoded().lexicographicallyPrecedes(encoded()) : time > other.time
    }

    package func encoded() -> [UInt8] { CBOR.array([time.item, .array(receivers.map(\.item))]).encoded() }

    package init?(canonical bytes: [UInt8]) {
        guard let parts = CBOR.elements(of: bytes, atLeast: 2), let time = WallTime(parts[0]) else {
            return nil
        }
        (self.time, receivers) = (time, parts[1].elements.compactMap(AlertReceiver.init))
    }
}

extension Trouble {
    /// Nil for a trouble of a host or a certificate.
    package var workload: WorkloadName? {
        let parts = name.split(separator: "/").map(String.init)
        return parts.count == 2 ? try? WorkloadName(namespace: parts[0], name: parts[1]) : nil
    }
}

extension Limits {
    package static let alertReceiversMaximum = 16
    /// Of the file of the settings, and of that of the status.
    package static let alertFileBytesMaximum = 1 << 20
}
