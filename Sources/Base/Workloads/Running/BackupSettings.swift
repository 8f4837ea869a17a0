// `backup:`: when and where the named volumes of a workload are backed up by restic.

import Identity
import Primitives

package struct BackupSettings: Hashable, Sendable {
    /// The destination: a directory, `host:NAME`, or a restic repository.
    package var repository = ""
    /// The repository's password; empty if mesh manages the key.
    package var password = ""
    /// A hash of the backups' encryption key, if mesh manages that key. The `mesh` command sets this value; a config file can't.
    package var keyID = ""
    /// Whether the weekly restore test starts the service on the restored files.
    package var startsOnTrial = true
    /// The backup schedule; daily if it isn't set.
    package var schedule = Schedule()
    /// The number of backups to retain.
    package var keep: UInt64 = 7
    /// A shell command that runs in the workload before each backup.
    package var before = ""
    /// Environment variables that are passed only to restic, such as `AWS_ACCESS_KEY_ID`.
    package var variables: [String: String] = [:]

    package init() {}

    /// The host of the domain that stores the backups, if the destination is `host:NAME`.
    package var host: String? { repository.hasPrefix("host:") ? String(repository.dropFirst(5)) : nil }

    private static let fix = "write {to: /mnt/backups/shop, at: \"0 3 * * *\", keep: 7}"

    /// Parses one value of the `backup` key: `to=…`, `password=…`, `at=…`, `keep=…`, `before=…`, `trial=…`, an `AWS_` or `B2_`
    /// variable, or `none`, which clears `settings`.
    package static func parseSetting(_ text: String, into settings: inout BackupSettings?)
        throws(ConfigurationError)
    {
        let parts = text.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false).map(
            String.init)
        guard parts.count == 2 else {
            guard text.lowercased() == "none" else {
                throw ConfigurationError("backup must be a mapping", fix: fix)
            }
            settings = nil
            return
        }
        var own = settings ?? BackupSettings()
        switch parts[0] {
        case "to": own.repository = try validateRepository(parts[1])
        case "password": own.password = parts[1]
        case "at": try own.schedule.parseSetting("at=" + parts[1])
        case "before": own.before = parts[1]
        case "trial":
            guard ["service", "files"].contains(parts[1]) else {
                throw ConfigurationError("unknown trial value \"\(parts[1])\"", fix: "use service or files")
            }
            own.startsOnTrial = parts[1] == "service"
        case "keep":
            guard let count = UInt64(parts[1]), count > 0 else {
                throw ConfigurationError(
                    "keep \"\(parts[1])\" isn't a number of backups", fix: "write 1 or more")
            }
            own.keep = count
        case let name where ["AWS_", "B2_"].contains(where: name.hasPrefix): own.variables[name] = parts[1]
        default: throw ConfigurationError("backup has no key \(parts[0])", fix: fix)
        }
        settings = own
    }

    /// Validates a backup destination. Repository types that restic reaches by starting another program aren't supported.
    package static func validateRepository(_ text: String) throws(ConfigurationError) -> String {
        let isHost = text.hasPrefix("host:") && WorkloadName.isDNSLabel(String(text.dropFirst(5)))
        guard isHost || ["/", "s3:", "b2:", "rest:"].contains(where: text.hasPrefix) else {
            throw ConfigurationError(
                "\"\(text)\" is not a valid backup destination",
                fix: "use an absolute path, host:NAME, or a restic repository (s3:…, b2:… or rest:…)")
        }
        return text
    }

    var contradiction: ConfigurationError? {
        repository.isEmpty ? ConfigurationError("backup has no destination", fix: BackupSettings.fix) : nil
    }

    private var pairs: [(name: String, text: String)] {
        let own = [
            ("to", repository), ("password", password), ("at", schedule.text), ("keep", "\(keep)"),
            ("before", before), ("trial", startsOnTrial ? "" : "files"),
        ]
        return own.filter { !$0.1.isEmpty } + variables.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
    }

    /// The settings as written in a config file.
    var value: ConfigurationValue { .fields(pairs.map { ($0.name, .text($0.text)) }) }

    var item: CBOR {
        .array(pairs.map { .text("\($0.name)=\($0.text)") } + (keyID.isEmpty ? [] : [.array([.text(keyID)])]))
    }

    /// Decodes the settings, ignoring keys from later versions.
    init?(_ item: CBOR) {
        guard let items = item.asArray else { return nil }
        var settings: BackupSettings?
        for text in items.compactMap(\.asText) { try? BackupSettings.parseSetting(text, into: &settings) }
        guard let settings else { return nil }
        self = settings
        // Accept only hexadecimal digits, because the id is used in file names.
        if let id = try? CBORFields(array: items.last).text(0, maximum: 64), id.allSatisfy(\.isHexDigit) {
            keyID = id
        }
    }
}
