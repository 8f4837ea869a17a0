// The names of the settings that a service passes to Redis, Valkey, KeyDB or Dragonfly. Their values aren't stored, except for
// the paths of config files.

struct RedisSettings {
    /// The names of the settings that restrict client access. Also lists unreadable config files, which might contain such settings.
    private(set) var access: [String] = []
    private(set) var others: [String] = []

    /// The password-related settings, which are detected even without a leading `--`, as in a script that writes a config file.
    private static let passwords: Set<String> = ["requirepass", "aclfile", "rename-command"]
    private static let restrictions: Set<String> = passwords.union([
        "user", "include", "tls-port", "tls-cert-file", "tls",
    ])
    private static let anyAddresses: Set<String> = ["0.0.0.0", "*", "::", "-::*", "::*", "::0"]
    private static let variablePrefixes: [String] = ["REDIS_", "VALKEY_", "KEYDB_", "DFLY_"]

    /// - Parameters:
    ///   - words: the service's entrypoint and command.
    ///   - targets: the service's mount points.
    ///   - read: returns the text of a mounted file.
    init(words: [String], variables: [String], targets: [String], read: (String) -> String?) {
        var arguments: [String] = words
        for variable in variables {
            let name: String = variable.prefix { $0 != "=" }.uppercased()
            let value = String(variable.drop { $0 != "=" }.dropFirst())
            guard !value.isEmpty, RedisSettings.variablePrefixes.contains(where: name.hasPrefix) else {
                continue
            }
            if name.hasSuffix("_ARGS") || name.hasSuffix("_FLAGS") {
                arguments.append(value)
            } else {
                addSettingName(name, restrictsAccess: RedisSettings.restrictsAccess(variable: name, value))
            }
        }
        let tokens: [String] = arguments.flatMap(RedisSettings.splitAtWhitespaceAndPunctuation)
        add(arguments: tokens)
        // Include the config files that Bitnami's images read automatically from `mounted-etc`.
        let mounted: [String] = targets.flatMap { target in
            target.hasSuffix("/mounted-etc")
                ? [target + "/redis.conf", target + "/overrides.conf"] : [target]
        }
        let named: [String] = zip([""] + tokens, tokens).filter { previous, token in
            RedisSettings.isConfigFile(token) || previous.hasSuffix("-server") && token.contains("/")
        }.map(\.1)
        for path in named + mounted.filter(RedisSettings.isConfigFile) {
            if let text = read(path) {
                addSettings(fromConfigText: text, at: path)
            } else if named.contains(path) || targets.contains(path) {
                addSettingName("\(path), which can't be read here", restrictsAccess: true)
            }
        }
        for script in tokens where script.hasPrefix("/") && !named.contains(script) {
            add(arguments: read(script).map(RedisSettings.splitAtWhitespaceAndPunctuation) ?? [])
        }
    }

    mutating func add(dockerfile: String) {
        let tokens: [String] = RedisSettings.splitAtWhitespaceAndPunctuation(dockerfile)
        add(arguments: tokens)
        for token in tokens where RedisSettings.isConfigFile(token) {
            addSettingName("\(token) of its Dockerfile", restrictsAccess: true)
        }
    }

    private static func isConfigFile(_ path: String) -> Bool {
        path.hasSuffix(".conf") || path.hasSuffix(".acl")
    }

    /// Splits `text` at whitespace and punctuation, because a single argument may be a whole shell command line.
    private static func splitAtWhitespaceAndPunctuation(_ text: String) -> [String] {
        text.split { $0.isWhitespace || "\"'=,;[]".contains($0) }.map(String.init)
    }

    private static func restrictsAccess(variable name: String, _ value: String) -> Bool {
        let parts: [Substring] = name.split(separator: "_")
        guard !parts.contains("MASTER"), !parts.contains("EMPTY") else { return false }
        return name.hasSuffix("_TLS_ENABLED")
            ? !["no", "false"].contains(value.lowercased())
            : name.hasSuffix("_DISABLE_COMMANDS")
                || ["PASSWORD", "PASS", "REQUIREPASS", "ACLFILE"].contains(where: parts.contains)
    }

    private static func restrictsAccess(_ name: String, _ values: [String]) -> Bool {
        switch name {
        case "bind": !values.isEmpty && !values.contains(where: anyAddresses.contains)
        case "tls": true
        default: !values.isEmpty && restrictions.contains(name)
        }
    }

    private mutating func add(arguments: [String]) {
        for (index, token) in arguments.enumerated() {
            let name: String = token.drop { $0 == "-" }.lowercased()
            guard token.hasPrefix("--") && !name.isEmpty || RedisSettings.passwords.contains(name) else {
                continue
            }
            let values: [String] = Array(arguments[(index + 1)...].prefix { !$0.hasPrefix("--") }.prefix(8))
            addSettingName(token, restrictsAccess: RedisSettings.restrictsAccess(name, values))
        }
    }

    private mutating func addSettings(fromConfigText config: String, at path: String) {
        addSettingName(path, restrictsAccess: false)
        for line in config.split(whereSeparator: \.isNewline).map({
            RedisSettings.splitAtWhitespaceAndPunctuation(String($0))
        }) {
            guard let name = line.first?.lowercased(),
                RedisSettings.restrictsAccess(name, Array(line.dropFirst()))
            else {
                continue
            }
            addSettingName("\(name) in \(path)", restrictsAccess: true)
        }
    }

    private mutating func addSettingName(_ name: String, restrictsAccess restricts: Bool) {
        guard !access.contains(name), restricts || !others.contains(name) else { return }
        if restricts { access.append(name) } else { others.append(name) }
    }
}
