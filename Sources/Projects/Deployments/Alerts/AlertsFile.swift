// Compiles a file with `alerts:` into its receivers, or reports its errors. An error about a receiver's URL or password doesn't
// quote the value.

import Applications
import ConfigFiles
import Glibc
import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import Workloads

package enum AlertsFile {
    private static let forms = AlertReceiver.ServiceKind.allCases.map(\.rawValue)
    private static let mailKeys = ["server", "from", "user", "password", "tls"]
    private static let hookKeys = ["token", "user", "password"]
    private static let example =
        "set ntfy:, slack:, discord: or hook: to a URL, or set mail: and server:"

    /// - Parameter variable: returns the value to substitute for `${NAME}`.
    package static func compile(
        _ bytes: [UInt8], file: String,
        variable: @escaping (String) -> String? = { getenv($0).map { String(cString: $0) } }
    ) throws(ConfigurationFailure) -> [AlertReceiver] {
        try TextFileNormalizer.parseRetryingWithASCIISpaces(bytes) { (bytes) throws(ConfigurationFailure) in
            do throws(ConfigurationProblem) {
                return try parseReceivers(bytes, AlertValueReader(variable: variable))
            } catch {
                throw ConfigurationFailure(file: file, problems: [error])
            }
        }
    }

    /// Throws if a compose file has `alerts:` at its top level or in its top-level `x-mesh`. Alerts apply to the whole domain, so
    /// they don't belong in a project's file.
    package static func rejectAlerts(inCompose file: String) throws(ConfigurationFailure) {
        let bytes = try ConfigurationCompiler.readFile(file, atMost: Limits.composeFileBytesMaximum)
        guard bytes.contains("alerts:".utf8),
            let roots = try? ComposeYAMLParser.parseNonEmptyDocuments(
                bytes, ComposeSourceFile(path: file, directory: "/")),
            let found = roots.compactMap({ $0["x-mesh"]?["alerts"] ?? $0["alerts"] }).first
        else { return }
        let problem = ConfigurationProblem(
            line: found.line, "alerts apply to the whole domain, not to a project",
            fix: ConfigurationCompiler.alertsAdvice)
        throw ConfigurationFailure(file: file, problems: [problem])
    }

    private static func parseReceivers(_ bytes: [UInt8], _ reader: AlertValueReader)
        throws(ConfigurationProblem)
        -> [AlertReceiver]
    {
        let root = try YAMLDocument.parse(bytes)
        guard case .mapping(let pairs) = root.content else {
            throw ConfigurationProblem(
                line: root.line, "the file has no keys", fix: "start the file with \"mesh: 1\"")
        }
        let values = try ConfigurationCompiler.valuesByUniqueKey(
            pairs, knownKeys: ["mesh", "alerts"], context: "an alerts file")
        try ConfigurationCompiler.checkSchemaVersion(firstEntry: pairs.first, line: root.line)
        guard let list = values["alerts"], !list.isNull else {
            throw ConfigurationProblem(
                line: root.line, "alerts has no receivers", fix: "add a receiver, or write alerts: none")
        }
        var found: [AlertReceiver] = []
        for item in list.text?.lowercased() == "none" ? [] : AlertValueReader.listItemsOrSingleValue(list) {
            let receiver = try parseReceiver(item, reader)
            guard !found.contains(where: { $0.id == receiver.id }) else {
                throw ConfigurationProblem(
                    line: item.line, "this receiver appears more than once", fix: "remove the duplicate")
            }
            guard found.count < Limits.alertReceiversMaximum else {
                throw ConfigurationProblem(
                    line: item.line, "there are more than \(Limits.alertReceiversMaximum) receivers",
                    fix: "remove some receivers")
            }
            found.append(receiver)
        }
        return found
    }

    private static func parseReceiver(_ item: YAMLValue, _ reader: AlertValueReader)
        throws(ConfigurationProblem)
        -> AlertReceiver
    {
        guard case .mapping(let pairs) = item.content else { return try webhookReceiver(nil, item, reader) }
        let named = pairs.compactMap { $0.key.text.flatMap(AlertReceiver.ServiceKind.init) }
        let own = named.isEmpty ? mailKeys + ["token"] : named == [.mail] ? mailKeys : hookKeys
        let values = try ConfigurationCompiler.valuesByUniqueKey(
            pairs, knownKeys: forms + own + ["only", "for"], context: "this receiver")
        guard named.count == 1, let target = values[named[0].rawValue] else {
            throw ConfigurationProblem(
                line: item.line,
                named.isEmpty ? "this receiver has no address" : "this entry has several receivers",
                fix: named.isEmpty ? example : "start each receiver with a dash")
        }
        var receiver =
            named[0] == .mail
            ? try mailReceiver(target, values["server"], reader)
            : try webhookReceiver(named[0], target, reader)
        for key in own where key != "server" {
            guard let value = values[key] else { continue }
            var text =
                key == "from"
                ? try reader.requireMailAddress(value) : try reader.requireSingleLineString(value, key)
            if key == "tls" {
                guard let isOn = ["true": true, "yes": true, "false": false, "no": false][text.lowercased()]
                else {
                    throw ConfigurationProblem(
                        line: value.line, "tls is not a boolean", fix: "use true or false")
                }
                text = "\(isOn)"
            }
            receiver.options[key] = text
        }
        guard (receiver.options["user"] == nil) == (receiver.options["password"] == nil) else {
            throw ConfigurationProblem(line: item.line, "a login requires user and password", fix: "set both")
        }
        try readFilters(&receiver, values, reader)
        return receiver
    }

    private static func readFilters(
        _ receiver: inout AlertReceiver, _ values: [String: YAMLValue], _ reader: AlertValueReader
    ) throws(ConfigurationProblem) {
        let kinds = AlertCondition.Kind.allCases.map(\.rawValue)
        for item in values["only"].map(AlertValueReader.listItemsOrSingleValue) ?? [] {
            let kind = try reader.requireSingleLineString(item, "only").lowercased()
            guard kinds.contains(kind) else {
                throw ConfigurationProblem(
                    line: item.line, "unknown alert kind \"\(kind)\"",
                    fix: "use \(kinds.joined(separator: ", "))")
            }
            receiver.kinds.append(kind)
        }
        for item in values["for"].map(AlertValueReader.listItemsOrSingleValue) ?? [] {
            let name = MeshDNSNames.replacingUnderscores(try reader.requireSingleLineString(item, "for"))
            guard (try? IdentityPattern(parsing: name, namespace: "default", trustDomain: nil)) != nil else {
                throw ConfigurationProblem(
                    line: item.line, "\"\(name)\" is not a valid workload pattern",
                    fix: "write shop/web or shop/*")
            }
            receiver.names.append(name)
        }
    }

    /// Parses a webhook receiver.
    ///
    /// - Parameter form: the receiver's type, or nil for a bare URL, whose host name determines the type.
    private static func webhookReceiver(
        _ form: AlertReceiver.ServiceKind?, _ value: YAMLValue, _ reader: AlertValueReader
    ) throws(ConfigurationProblem) -> AlertReceiver {
        let address = try reader.requireURL(value, "the address", schemes: ["https", "http"])
        let known: [String: AlertReceiver.ServiceKind] = [
            "ntfy.sh": .ntfy, "hooks.slack.com": .slack, "discord.com": .discord, "discordapp.com": .discord,
        ]
        let usual = known[AlertReceiver(.hook, address).server.lowercased()]
        return AlertReceiver(form == .hook ? usual ?? .hook : form ?? usual ?? .hook, address)
    }

    private static func mailReceiver(
        _ value: YAMLValue, _ server: YAMLValue?, _ reader: AlertValueReader
    ) throws(ConfigurationProblem) -> AlertReceiver {
        guard let server else {
            throw ConfigurationProblem(
                line: value.line, "mail requires a server", fix: "add server: smtps://mail.example.com")
        }
        let text = try reader.requireSingleLineString(server, "server")
        let whole = text.contains("://") ? text : (text.hasSuffix(":465") ? "smtps://" : "smtp://") + text
        var receiver = AlertReceiver(
            .mail, try AlertValueReader.validatedURL(whole, "server", ["smtps", "smtp"], line: server.line))
        for item in AlertValueReader.listItemsOrSingleValue(value) {
            receiver.recipients.append(try reader.requireMailAddress(item))
        }
        guard !receiver.recipients.isEmpty else {
            throw ConfigurationProblem(
                line: value.line, "mail has no recipients", fix: "write mail: ops@example.com")
        }
        return receiver
    }

    private struct AlertValueReader {
        let variable: (String) -> String?

        static func listItemsOrSingleValue(_ value: YAMLValue) -> [YAMLValue] {
            if case .list(let items) = value.content { items } else { [value] }
        }

        func requireSingleLineString(_ value: YAMLValue, _ key: String) throws(ConfigurationProblem) -> String
        {
            guard var text = value.text, !value.isNull else {
                throw ConfigurationProblem(
                    line: value.line, "\(key) must be a string", fix: "write a single value")
            }
            if text.hasPrefix("${"), text.hasSuffix("}") {
                let name = String(text.dropFirst(2).dropLast())
                guard let found = variable(name) else {
                    throw ConfigurationProblem(
                        line: value.line, "the variable \(name) isn't set",
                        fix: "export it, or use a literal value")
                }
                text = found
            }
            if key != "password" { text = TextFileNormalizer.trimmingNonASCIISpaces(text) }
            guard !text.isEmpty, text.utf8.count <= 2_048,
                !text.utf8.contains(where: { $0 < 32 || $0 == 127 })
            else {
                throw ConfigurationProblem(
                    line: value.line, "\(key) is empty, has several lines, or exceeds 2,048 bytes",
                    fix: "write one line")
            }
            return text
        }

        func requireURL(_ value: YAMLValue, _ key: String, schemes: [String]) throws(ConfigurationProblem)
            -> String
        {
            try AlertValueReader.validatedURL(
                try requireSingleLineString(value, key), key, schemes, line: value.line)
        }

        static func validatedURL(_ text: String, _ key: String, _ schemes: [String], line: Int)
            throws(ConfigurationProblem) -> String
        {
            guard !text.contains("${") else {
                throw ConfigurationProblem(
                    line: line, "\(key) contains a variable", fix: "use ${NAME} only as the entire value")
            }
            guard schemes.contains(where: { text.lowercased().hasPrefix($0 + "://") }),
                !text.contains(where: \.isWhitespace),
                AlertReceiver(.hook, text).endpoint != nil
            else {
                throw ConfigurationProblem(
                    line: line, "\(key) is not a valid server URL",
                    fix: "write \(schemes[0])://HOST or \(schemes[1])://HOST:PORT, without spaces")
            }
            return text
        }

        func requireMailAddress(_ value: YAMLValue) throws(ConfigurationProblem) -> String {
            let text = try requireSingleLineString(value, "a mail address")
            guard text.split(separator: "@").count == 2,
                text.allSatisfy({ $0.isASCII && !" <>,;\"".contains($0) })
            else {
                throw ConfigurationProblem(
                    line: value.line, "\"\(text)\" is not a valid mail address",
                    fix: "write ops@example.com, or a list of addresses")
            }
            return text
        }
    }
}
