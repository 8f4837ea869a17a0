// Converts the mapping entries of `serves` and `accepts` in `x-mesh` to the string syntax of their command-line flags.

import Workloads

extension ComposeServiceParser {
    static func entriesInCommandLineSyntax(_ value: ComposeValue, of key: ConfigurationKey)
        throws(FileLineDiagnostic)
        -> [String]
    {
        let known: [String] =
            key.form == .ports ? ["port", "to", "protocol", "balance"] : ["from", "ports", "requests"]
        func isEntry(_ item: ComposeValue) -> Bool { item.entries.contains { known.contains($0.key) } }
        guard value.items.contains(where: isEntry) else {
            return try value.requireStrings(key.name, separator: key.entrySeparator)
        }
        var texts: [String] = []
        for item in value.items {
            guard isEntry(item) else {
                texts.append(try item.requireString(key.name))
                continue
            }
            var fields: [String: ComposeValue] = [:]
            for entry in item.entries {
                guard known.contains(entry.key) else {
                    throw entry.value.errorAtLocation(
                        "an entry of \(key.name) has no key \(entry.key)",
                        fix: "use \(known.joined(separator: ", "))")
                }
                // Reject an empty value instead of treating the key as omitted, which would be more permissive.
                guard !entry.value.items.isEmpty else {
                    throw entry.value.errorAtLocation(
                        "\(entry.key) is empty", fix: "add a value, or remove the entry")
                }
                fields[entry.key] = entry.value
            }
            guard let first = try fields[known[0]]?.requireString(known[0]) else {
                throw item.errorAtLocation(
                    "an entry of \(key.name) has no \(known[0])", fix: "add \(known[0]): to it")
            }
            texts.append(
                first + (try key.form == .ports ? portSuffix(fields) : portsAndRequestRulesSuffix(fields)))
        }
        return texts
    }

    private static func portSuffix(_ fields: [String: ComposeValue]) throws(FileLineDiagnostic) -> String {
        var text: String = ""
        if let target = try fields["to"]?.requireString("to") { text += ":" + target }
        if let name = try fields["protocol"]?.requireString("protocol") { text += "/" + name }
        if let choice = try fields["balance"]?.requireString("balance") { text += ",balance=" + choice }
        return text
    }

    private static func portsAndRequestRulesSuffix(_ fields: [String: ComposeValue])
        throws(FileLineDiagnostic) -> String
    {
        var text: String = ""
        if let ports = try fields["ports"]?.requireStrings("ports") {
            text += ":" + ports.joined(separator: ",")
        }
        var rules: [String] = []
        for item in fields["requests"]?.items ?? [] {
            let rule: String = try item.requireString("requests")
            rules.append(
                try item.withSourceLocation { () throws(ConfigurationError) in
                    try RequestRule(parsing: rule).description
                })
        }
        return rules.isEmpty ? text : text + "=" + rules.joined(separator: ", ")
    }
}
