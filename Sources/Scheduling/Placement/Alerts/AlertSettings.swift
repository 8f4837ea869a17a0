// The `alerts:` setting, which lists the receivers of a domain's alerts. Their addresses and passwords are secrets.

import Identity
import Primitives
import Workloads

package struct AlertReceiver: Hashable, Sendable {
    package enum ServiceKind: String, Sendable, CaseIterable { case hook, ntfy, slack, discord, mail }

    package let form: ServiceKind
    /// The URL of the hook, or of the mail server.
    package let address: String
    /// The recipients of mail.
    package var recipients: [String] = []
    /// The receiver's options by name: `token`, `user`, `password`, `from` and `tls`.
    package var options: [String: String] = [:]
    /// The kinds of problem that this receiver is notified of, or empty for all.
    package var kinds: [String] = []
    /// Patterns of the workloads that this receiver is notified about, or empty for all. Problems of hosts aren't filtered by name.
    package var names: [String] = []

    package init(_ form: ServiceKind, _ address: String) {
        self.form = form
        self.address = address
    }

    /// A stable ID of the receiver. It excludes the options, so that changing a password doesn't resend any alert.
    package var id: String { String(CBOR.texts([form.rawValue, address] + recipients).shortHash, radix: 16) }

    /// The `HOST` or `HOST:PORT` part of the address, without a user or password.
    package var server: String {
        let rest = address.range(ofFirst: "://").map { address[$0.upperBound...] } ?? ""
        let authority = rest.prefix { !"/?#".contains($0) }
        return String(
            authority[(authority.lastIndex(of: "@").map(authority.index(after:)) ?? authority.startIndex)...])
    }

    /// A description of the receiver for display, which contains no secret.
    package var label: String {
        form == .mail ? "mail to \(recipients.joined(separator: ", "))" : "\(form.rawValue) at \(server)"
    }

    package func shouldBeNotified(of trouble: AlertCondition) -> Bool {
        guard kinds.isEmpty || kinds.contains(trouble.kind.rawValue) else { return false }
        guard !names.isEmpty, let workload = trouble.workload else { return true }
        return names.contains { AlertReceiver.matchesWorkloadPattern($0, workload: workload) }
    }

    /// Returns whether the pattern `name` matches `workload`. A pattern without a slash matches a project, or a workload of any
    /// project.
    package static func matchesWorkloadPattern(_ name: String, workload: WorkloadName) -> Bool {
        (name.contains("/") ? [name] : ["\(name)/*", "*/\(name)"]).contains {
            (try? IdentityPattern(parsing: $0, namespace: "default", trustDomain: nil))?.matches(workload)
                == true
        }
    }

    var item: CBOR {
        .array([
            .text(form.rawValue), .text(address), .texts(recipients),
            .textKeyedMap(options, as: CBOR.text),
            .texts(kinds), .texts(names),
        ])
    }

    init?(_ item: CBOR) {
        guard let fields = try? CBORFields(array: item, atLeast: 6) else { return nil }
        try? self.init(fields.enumCase(0), fields.text(1))
        recipients = fields.arrayElementsSkippingInvalid(2, as: \.asText)
        options = fields.mapEntriesSkippingInvalid(3, as: \.asText)
        kinds = fields.arrayElementsSkippingInvalid(4, as: \.asText)
        names = fields.arrayElementsSkippingInvalid(5, as: \.asText)
    }
}

package struct AlertSettings: Hashable, Sendable {
    package var receivers: [AlertReceiver] = []
    /// The time at which these settings were applied, which is later than that of the settings they replace. 0 if none were
    /// applied yet.
    package var time = WallTime(seconds: 0)

    package init() {}

    /// Returns whether these settings supersede `other`. Ties are broken by the encoding, so that all hosts agree.
    package func supersedes(_ other: AlertSettings) -> Bool {
        time == other.time ? other.encoded().lexicographicallyPrecedes(encoded()) : time > other.time
    }

    package func encoded() -> [UInt8] { CBOR.array([time.item, .array(receivers.map(\.item))]).encoded() }

    package init?(canonical bytes: [UInt8]) {
        guard let fields = try? CBORFields(array: CBOR(canonical: bytes), atLeast: 2),
            let time = WallTime(fields[0])
        else { return nil }
        self.time = time
        receivers = fields.arrayElementsSkippingInvalid(1, as: AlertReceiver.init)
    }
}

extension AlertCondition {
    /// The workload that this problem concerns, or nil if `name` isn't of the form `NAMESPACE/NAME`.
    package var workload: WorkloadName? {
        let parts = name.split(separator: "/").map(String.init)
        return parts.count == 2 ? try? WorkloadName(namespace: parts[0], name: parts[1]) : nil
    }
}

extension Limits {
    package static let alertReceiversMaximum = 16
    /// The size limit for the settings file, the status file, and the files in which agents report problems.
    package static let alertFileBytesMaximum = 1 << 20
}
