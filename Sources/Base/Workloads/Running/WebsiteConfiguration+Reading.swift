// Parses the keys of a `site` entry. Their values go into Caddy's config and the command line of lego (the ACME client), so most
// keys allow only a restricted set of characters.

import Primitives

extension WebsiteConfiguration {
    private static let keys = [
        "name", "path", "exact", "strip", "port", "keep-alive", "http", "https", "from", "password", "login",
        "allow",
        "authority", "email", "dns", "resolver", "certificate", "key", "trust",
    ]
    private static let lists = ["name", "from", "password", "allow"]

    /// Encodes a mapping as a single NUL-separated string, because the table of config keys parses only strings.
    package static func joinFieldsWithNUL(_ fields: [(key: String, text: String)]) -> String {
        fields.map { "\0\($0.key)\0\($0.text)" }.joined()
    }

    /// Parses `app.example.com`, `example.com/api`, `http://app.lan`, or the result of `joinFieldsWithNUL`.
    package init(parsing text: String) throws(ConfigurationError) {
        let parts = text.unicodeScalars.split(separator: "\0", omittingEmptySubsequences: false).map {
            String($0)
        }
        guard parts.count > 1, parts.count % 2 == 1, parts[0].isEmpty else {
            try self.init(fields: text.isEmpty ? [] : [("name", text)])
            return
        }
        try self.init(fields: stride(from: 1, to: parts.count, by: 2).map { (parts[$0], parts[$0 + 1]) })
    }

    package init(fields: [(key: String, text: String)]) throws(ConfigurationError) {
        self.init()
        var seen: Set<String> = []
        var places: Set<String> = []
        for (given, text) in fields {
            let key = given == "names" ? "name" : given
            guard seen.insert(key).inserted || WebsiteConfiguration.lists.contains(key) else {
                throw ConfigurationError("a site has several values for \(key)", fix: "keep one of them")
            }
            if key == "name" {
                places.insert(try addHostNameReturningURLPath(from: text))
            } else {
                try parseSetting(key, text)
            }
        }
        guard places.count <= 1, places.isSubset(of: [""]) || !seen.contains("path") else {
            throw ConfigurationError(
                "the names of one site have different paths", fix: "write an entry for each path")
        }
        if plainNames.isSuperset(of: names) {
            if authority.isEmpty, !names.isEmpty { authority = "none" }
            plainNames = []
        }
        if let place = places.first, !place.isEmpty { path = place }
        if let error = validationError { throw error }
    }

    /// Adds one of the site's names, and returns the path that follows the name in `text`.
    private mutating func addHostNameReturningURLPath(from text: String) throws(ConfigurationError) -> String
    {
        var rest = text[...]
        if rest.lowercased().hasPrefix("https://") {
            rest = rest.dropFirst(8)
        } else if rest.lowercased().hasPrefix("http://") {
            rest = rest.dropFirst(7)
        }
        guard !["true", "false", "yes", "no", "on", "off"].contains(text.lowercased()) else {
            throw ConfigurationError(
                "\"\(text)\" is not a valid site name",
                fix: "use a name such as app.example.com, or none for no site")
        }
        let host = rest.prefix { $0 != "/" }
        var name = host.lowercased()
        if name.hasSuffix(".") { name.removeLast() }
        let parts = name.split(separator: ":")
        if parts.count == 2, UInt16(parts[1]) != nil {
            throw ConfigurationError(
                "the site \"\(text)\" has a port in its name",
                fix:
                    "write {name: \(parts[0]), port: \(parts[1])} for the program's port, or https: for "
                    + "the host port"
            )
        }
        guard
            name == "*"
                || NetworkAddressSyntax.isHostName(name.hasPrefix("*.") ? String(name.dropFirst(2)) : name)
        else {
            throw ConfigurationError(
                "\"\(text)\" is not a valid site name",
                fix: name.allSatisfy(\.isASCII)
                    ? "use a name such as app.example.com, or a list of names"
                    : "write it in Punycode, xn--…")
        }
        names.append(name)
        if text.lowercased().hasPrefix("http://") { plainNames.insert(name) }
        return try WebsiteConfiguration.parsePathPrefix(String(rest.dropFirst(host.count)))
    }

    private static func parsePathPrefix(_ text: String) throws(ConfigurationError) -> String {
        let parts = text.split(separator: "/")
        guard
            text.isEmpty || text.hasPrefix("/") && isValidSettingText(text, allowedPunctuation: "/-._~@:+,="),
            !parts.contains(".."),
            !parts.contains(".")
        else {
            throw ConfigurationError(
                "\"\(text)\" is not a valid site path", fix: "use a path prefix such as /api"
            )
        }
        return parts.map { "/" + $0 }.joined()
    }

    private static func isValidSettingText(_ text: some StringProtocol, allowedPunctuation others: String)
        -> Bool
    {
        (1...2_048).contains(text.utf8.count)
            && text.utf8.allSatisfy { NetworkAddressSyntax.isAlphanumeric($0) || others.utf8.contains($0) }
    }

    private mutating func parseSetting(_ key: String, _ text: String) throws(ConfigurationError) {
        func valueOrThrow(_ isRight: Bool, _ fix: String) throws(ConfigurationError) -> String {
            guard isRight else { throw ConfigurationError("a site's \(key) can't be \"\(text)\"", fix: fix) }
            return text
        }
        let isMail =
            WebsiteConfiguration.isValidSettingText(text, allowedPunctuation: "@.-_+'")
            && text.split(separator: "@").count == 2
        switch key {
        case "path": path = try WebsiteConfiguration.parsePathPrefix(text)
        case "exact": isExact = try ConfigurationGrammar.parseBooleanValue(text, of: key)
        case "strip": strips = try ConfigurationGrammar.parseBooleanValue(text, of: key)
        case "keep-alive": keepsAlive = try ConfigurationGrammar.parseBooleanValue(text, of: key)
        case "port": port = try ConfigurationGrammar.parsePort(text)
        case "http": httpPort = try ConfigurationGrammar.parsePort(text)
        case "https": httpsPort = try ConfigurationGrammar.parsePort(text)
        case "from": from.append(try IPNetwork(parsing: text))
        case "password":
            let parts = text.split(separator: ":", maxSplits: 1)
            guard parts.count == 2,
                WebsiteConfiguration.isValidSettingText(parts[0], allowedPunctuation: "@.-_+"),
                parts[1].utf8.count <= 72
            else {
                throw ConfigurationError(
                    "a site's password isn't USER:PASSWORD",
                    fix: "write ann:secret, with at most 72 bytes after the colon")
            }
            passwords.append(text)
        case "login":
            login = text.contains(":") ? text : text + ":4180"
            _ = try valueOrThrow(
                callRuleForLoginProxy(defaultNamespace: "default") != nil,
                "specify the oauth2-proxy workload, such as auth:4180"
                    + (text.count { $0 == "/" } == 2 ? "; a site can't use a workload of another pool" : ""))
        case "allow": allowed.append(try valueOrThrow(isMail, "use an email address"))
        case "email": email = try valueOrThrow(isMail, "use an email address")
        case "authority":
            authority = try valueOrThrow(
                ["own", "none"].contains(text)
                    || text.hasPrefix("https://")
                        && WebsiteConfiguration.isValidSettingText(text, allowedPunctuation: "/-._~:[]%"),
                "write own, none, or the https:// address of an ACME directory")
        case "dns":
            // Reject the providers `exec` and `manual`, which would run a program on the host or wait for a terminal.
            dns = try valueOrThrow(
                WebsiteConfiguration.isValidSettingText(text, allowedPunctuation: "-")
                    && !["exec", "manual"].contains(text),
                "use a provider that lego dnshelp lists, other than exec and manual")
        case "resolver":
            resolver = try valueOrThrow(
                WebsiteConfiguration.isValidSettingText(text, allowedPunctuation: "-.:[]"),
                "write ADDRESS:PORT of a name server")
        case "certificate", "key", "trust":
            files[key] = try valueOrThrow(
                !text.isEmpty && !text.contains("\n"), "write the path of a PEM file")
        default: variables[try WebsiteConfiguration.validatedVariableName(key)] = text
        }
    }

    /// Validates the name of an environment variable for lego. lego runs outside the mesh, so a variable must not point it to the
    /// host's files or programs.
    private static func validatedVariableName(_ key: String) throws(ConfigurationError) -> String {
        guard isValidSettingText(key, allowedPunctuation: "_"), key == key.uppercased(), key.contains("_")
        else {
            throw ConfigurationError("a site has no key \(key)", fix: "use \(keys.joined(separator: ", "))")
        }
        let isLocal =
            ["LD_", "GLIBC_", "MALLOC_", "SSL_", "XDG_", "OS_CLOUD", "GOOGLE_"].contains(where: key.hasPrefix)
            || ["_FILE", "_PATH", "_DIR", "_LOCATION", "_CERTIFICATES", "_CONFIG"].contains(
                where: key.hasSuffix)
        guard !isLocal else {
            throw ConfigurationError(
                "\(key) would refer to files on the hosts", fix: "set the value directly")
        }
        return key
    }

    private var validationError: ConfigurationError? {
        let isPlainHTTP = authority == "none"
        if names.isEmpty {
            return ConfigurationError("a site has no name", fix: "write {name: app.example.com}")
        }
        if (files["certificate"] == nil) != (files["key"] == nil) {
            return ConfigurationError("a site has only one of certificate and key", fix: "specify both files")
        }
        if files["certificate"] != nil, !authority.isEmpty || !dns.isEmpty {
            return ConfigurationError(
                "a site with its own certificate needs no authority or dns", fix: "keep one of them")
        }
        if httpPort == httpsPort {
            return ConfigurationError("http and https use the same port", fix: "change one of them")
        }
        if login.isEmpty, !allowed.isEmpty {
            return ConfigurationError("allow requires login", fix: "add login: WORKLOAD")
        }
        if !login.isEmpty, !passwords.isEmpty {
            return ConfigurationError("a site has both a password and a login", fix: "keep one of them")
        }
        if dns.isEmpty, let key = variables.keys.min() ?? (resolver.isEmpty ? nil : "resolver") {
            return ConfigurationError(
                "\(key) requires a DNS provider", fix: "add dns: PROVIDER")
        }
        if names.contains("*"), !isPlainHTTP, !plainNames.contains("*") {
            return ConfigurationError(
                "no certificate is valid for every name", fix: "write http://*, or a name")
        }
        for name in names where name.hasPrefix("*.") && dns.isEmpty {
            guard case .acme = tlsCertificateSource(forHostName: name) else { continue }
            return ConfigurationError(
                "a certificate for \(name) requires a DNS challenge",
                fix: "add dns: PROVIDER (docs/guides/https.md)")
        }
        return nil
    }
}
