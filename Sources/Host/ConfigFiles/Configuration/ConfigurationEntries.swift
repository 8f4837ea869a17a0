// Parses the entries of a config file's lists, and the scalar values inside them.

import HostSupport
import Workloads

extension ConfigurationCompiler {
    /// Parses a `serves` entry such as `{port: 8080, protocol: tcp}`. The port may also be written `8080/tcp`, and `to` gives the
    /// program's own port.
    static func parseServesEntry(
        _ pairs: [(key: YAMLValue, value: YAMLValue)], line: Int
    ) throws(ConfigurationProblem) -> (port: ServicePort, target: UInt16?, http: HTTPProtocol?) {
        var values = try valuesByUniqueKey(
            pairs, knownKeys: ["port", "to", "protocol", "balance"], context: "an entry of serves")
        var target: UInt16?
        if let led = values.removeValue(forKey: "to") {
            let number = try self.requireString(led, "to")
            target = try led.attachingLineToErrors { () throws(ConfigurationError) in
                try ConfigurationGrammar.parsePort(number)
            }
        }
        guard let port = values.removeValue(forKey: "port") else {
            throw ConfigurationProblem(
                line: line, "an entry of serves has no port", fix: "write {port: 8080, protocol: tcp}")
        }
        let text = try requireString(port, "port")
        let parsed = try port.attachingLineToErrors { () throws(ConfigurationError) in
            try ServicePort(parsing: text)
        }
        guard let named = values.removeValue(forKey: "protocol") else { return (parsed, target, nil) }
        let name = try self.requireString(named, "protocol")
        let http = HTTPProtocol(rawValue: name.lowercased())
        let flowProtocol = try named.attachingLineToErrors { () throws(ConfigurationError) in
            http != nil ? .tcp : try ConfigurationGrammar.parseFlowProtocol(name)
        }
        guard !text.contains("/") || parsed.protocol == flowProtocol else {
            throw ConfigurationProblem(
                line: line, "an entry of serves has both \(text) and protocol \(name)",
                fix: "keep one of them, or write two entries")
        }
        return (ServicePort(parsed.port, flowProtocol), target, http)
    }

    /// Converts an entry such as `{port: 50000-50100, protocol: udp}` to its string form. Returns nil unless the entry is a plain
    /// port range.
    static func portRangeString(_ pairs: [(key: YAMLValue, value: YAMLValue)]) throws(ConfigurationProblem)
        -> String?
    {
        let values = try valuesByUniqueKey(
            pairs, knownKeys: ["port", "to", "protocol", "balance"], context: "an entry of serves")
        guard values["to"] == nil, values["balance"] == nil, let port = values["port"] else { return nil }
        let range = try requireString(port, "port")
        guard range.split(separator: "-").count == 2 else { return nil }
        guard let named = values["protocol"] else { return range }
        return range + "/" + (try requireString(named, "protocol"))
    }

    /// Converts an entry such as `{channels: orders.*, to: billing}` to its string form.
    static func channelEntryString(
        _ pairs: [(key: YAMLValue, value: YAMLValue)], _ key: ConfigurationKey, line: Int
    ) throws(ConfigurationProblem) -> String {
        let end = key.name == "publishes" ? "to" : "from"
        let values = try valuesByUniqueKey(
            pairs, knownKeys: ["channels", end], context: "an entry of \(key.name)")
        guard let channels = values["channels"] else {
            throw ConfigurationProblem(
                line: line, "an entry of \(key.name) has no channels",
                fix: "write {channels: \"orders.*\", \(end): billing}")
        }
        let who = try values[end].map { (value) throws(ConfigurationProblem) in try requireString(value, end)
        }
        return try requireString(channels, "channels") + "@" + (who ?? "*")
    }

    /// Converts a `publish` entry such as `{port: 443, to: 8443, from: [192.0.2.0/24], proxy: v2}` to the equivalent string form.
    static func publishEntryString(
        _ pairs: [(key: YAMLValue, value: YAMLValue)], line: Int
    ) throws(ConfigurationProblem) -> String {
        let known = ["port", "to", "protocol", "address", "from", "proxy", "accept-proxy", "own-host"]
        let values = try valuesByUniqueKey(pairs, knownKeys: known, context: "an entry of publish")
        func stringValue(_ key: String) throws(ConfigurationProblem) -> String? {
            try values[key].map { (value) throws(ConfigurationProblem) in
                try ConfigurationCompiler.requireString(value, key)
            }
        }
        guard let port = try stringValue("port") else {
            throw ConfigurationProblem(
                line: line, "an entry of publish has no port", fix: "write {port: 443, to: 8443}")
        }
        var place = try stringValue("to").map { "\(port):\($0)" } ?? port
        if let address = try stringValue("address") {
            let isV6 = address.contains(":") && !address.hasPrefix("[")
            place = (isV6 ? "[\(address)]" : address) + ":" + place
        }
        if let name = try stringValue("protocol") { place += "/\(name)" }
        if let from = values["from"] {
            let items: [YAMLValue]
            if case .list(let list) = from.content { items = list } else { items = [from] }
            for item in items { place += ",from=\(try ConfigurationCompiler.requireString(item, "from"))" }
        }
        if let header = try stringValue("proxy") { place += ",proxy=\(header)" }
        if let flag = try stringValue("accept-proxy") { place += ",accept-proxy=\(flag)" }
        if let flag = try stringValue("own-host") { place += ",own-host=\(flag)" }
        return place
    }

    /// Converts a site entry such as `{name: [example.com, www.example.com], port: 8080}` to the equivalent string form.
    static func siteEntryString(_ pairs: [(key: YAMLValue, value: YAMLValue)]) throws(ConfigurationProblem)
        -> String
    {
        var fields: [(key: String, text: String)] = []
        for (name, value) in pairs {
            let key = try requireString(name, "site")
            // Keep an empty list as a value, so that it is rejected. If it were dropped, `from: []` would admit everybody.
            let items = if case .list(let list) = value.content, !list.isEmpty { list } else { [value] }
            for item in items { fields.append((key, try requireString(item, key))) }
        }
        return WebsiteConfiguration.joinFieldsWithNUL(fields)
    }

    /// Parses an `accepts` entry such as `{from: client, ports: [8080], requests: ["GET /items/*"]}`.
    static func parseAcceptsEntry(
        _ pairs: [(key: YAMLValue, value: YAMLValue)], line: Int, _ names: WorkloadNameContext
    ) throws(ConfigurationProblem) -> WorkloadConfiguration.InboundAccessRule {
        var values = try valuesByUniqueKey(
            pairs, knownKeys: ["from", "ports", "requests"], context: "an entry of accepts")
        guard let from = values.removeValue(forKey: "from") else {
            throw ConfigurationProblem(
                line: line, "an entry of accepts has no caller",
                fix: "write {from: client, ports: [8080]}")
        }
        let ports = try values.removeValue(forKey: "ports").map(ConfigurationCompiler.parsePorts) ?? []
        let text = try requireString(from, "from")
        return WorkloadConfiguration.InboundAccessRule(
            peers: try from.attachingLineToErrors { () throws(ConfigurationError) in
                try ConfigurationGrammar.parsePeerPattern(
                    text, namespace: names.namespace, trustDomain: names.trustDomain)
            },
            ports: ports, requests: try values["requests"].map(parseRequestRules) ?? [])
    }

    /// Parses a list of request rules, or a single rule.
    private static func parseRequestRules(_ value: YAMLValue) throws(ConfigurationProblem) -> [RequestRule] {
        let items: [YAMLValue] = if case .list(let list) = value.content { list } else { [value] }
        var texts: [String] = []
        for item in items {
            guard let rule = item.text, !item.isNull else {
                throw ConfigurationProblem(
                    line: item.line, "requests contains \(item.errorDescription)",
                    fix: "write each rule as a string, such as \"GET /items/*\"")
            }
            // Each rule is checked by itself first, so that an error names its line.
            _ = try item.attachingLineToErrors { () throws(ConfigurationError) in
                try RequestRule(parsing: rule)
            }
            texts.append(rule)
        }
        return try value.attachingLineToErrors { () throws(ConfigurationError) in
            try RequestRule.parseList(texts)
        }
    }

    /// Parses a list of ports, or a single port.
    package static func parsePorts(_ value: YAMLValue) throws(ConfigurationProblem) -> [UInt16] {
        let items: [YAMLValue]
        if case .list(let list) = value.content { items = list } else { items = [value] }
        guard !items.isEmpty, !value.isNull else {
            throw ConfigurationProblem(
                line: value.line, "ports contains \(items.isEmpty ? "an empty list" : "nothing")",
                fix: "write a list such as [8080], or omit ports to allow all ports in serves")
        }
        var ports: [UInt16] = []
        for item in items {
            let port = try parsePort(item)
            guard !ports.contains(port) else {
                throw ConfigurationProblem(
                    line: item.line, "ports lists \(port) twice", fix: "keep one of them")
            }
            ports.append(port)
        }
        return ports
    }
}

// MARK: - Scalar values

extension ConfigurationCompiler {
    package static func valuesByUniqueKey(
        _ pairs: [(key: YAMLValue, value: YAMLValue)], knownKeys known: [String], context what: String
    ) throws(ConfigurationProblem) -> [String: YAMLValue] {
        var values: [String: YAMLValue] = [:]
        for (key, value) in pairs {
            guard case .text(let name, _) = key.content, known.contains(name) else {
                // Don't suggest a spelling correction for a key that is valid in the node daemon's config. For example, `seeds`
                // must not be taken for a typo of `needs`.
                let isNodes = NodeConfigurationKey.all.contains { $0.name == key.text }
                let near = (isNodes ? nil : key.text).flatMap { word in
                    SpellingSuggestions.closestMatch(to: word, in: known)
                        ?? SpellingSuggestions.foreign[word].flatMap { known.contains($0) ? $0 : nil }
                }
                throw ConfigurationProblem(
                    line: key.line, "\(what) has no key \(key.errorDescription)",
                    fix: near.map { "did you mean \"\($0)\"?" } ?? "use \(known.joined(separator: ", "))")
            }
            guard values.updateValue(value, forKey: name) == nil else {
                throw ConfigurationProblem(
                    line: key.line, "the key \"\(name)\" appears more than once", fix: "keep one of them")
            }
        }
        return values
    }

    package static func requireString(
        _ value: YAMLValue, _ key: String, allowsEmpty: Bool = false
    ) throws(ConfigurationProblem) -> String {
        guard case .text(let text, let isPlain) = value.content else {
            throw ConfigurationProblem(
                line: value.line, "\(key) must be a string, not \(value.errorDescription)",
                fix: value.nameAndValue.map { name, value in
                    let joint = ConfigurationKey.named(key)?.entrySeparator ?? ":"
                    return "write \(name)\(joint)\(value), without a space"
                } ?? "write a single value")
        }
        guard !value.isNull else {
            throw ConfigurationProblem(
                line: value.line, "\(key) has no value",
                fix: isPlain && !text.isEmpty
                    ? "put \"\(text)\" in quotes, or remove it" : "add a value, or remove it")
        }
        guard allowsEmpty || !text.isEmpty else {
            throw ConfigurationProblem(line: value.line, "\(key) is an empty string", fix: "add a value")
        }
        return text
    }

    package static func parsePort(_ value: YAMLValue) throws(ConfigurationProblem) -> UInt16 {
        let text = try requireString(value, "a port")
        return try value.attachingLineToErrors { () throws(ConfigurationError) in
            try ConfigurationGrammar.parsePort(text)
        }
    }
}

extension YAMLValue {
    /// Whether the value is a mapping such as `client: 8080`, where the string `client:8080` was meant.
    var isNameAndPort: Bool {
        guard let (name, port) = nameAndValue, UInt16(port) != nil else { return false }
        return SpellingSuggestions.closestMatch(to: name, in: ["from", "ports"]) == nil
    }

    /// The name and value of a mapping such as `db: 5432` or `{host: db, port: 5432}`; nil for any other value.
    fileprivate var nameAndValue: (String, String)? {
        guard case .mapping(let pairs) = content else { return nil }
        let texts = pairs.compactMap { pair in
            pair.key.text.flatMap { key in pair.value.text.map { (key, $0) } }
        }
        if texts.count == 1, pairs.count == 1 { return texts[0] }
        guard texts.count == 2, pairs.count == 2, texts[1].0 == "port", texts[0].0 != "from" else {
            return nil
        }
        return (texts[0].1, texts[1].1)
    }

    /// Runs `body`, and converts a parse error into a problem at this value's line.
    package func attachingLineToErrors<T>(
        _ body: () throws(ConfigurationError) -> T
    ) throws(ConfigurationProblem) -> T {
        do {
            return try body()
        } catch {
            var fix = error.fix
            if let variable = text.flatMap(ShellSyntaxDetector.firstVariableReference) {
                fix = "use a literal value, because \(variable) isn't expanded here"
            } else if let oddity = text.flatMap(TextFileNormalizer.unusualCharacterDescription) {
                fix = "replace \(oddity) with its ASCII equivalent"
            }
            throw ConfigurationProblem(line: line, error.what, fix: fix)
        }
    }
}
