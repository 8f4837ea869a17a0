// An entry of `site:`: names by which browsers reach a workload on every host. A change of it restarts nothing.

import Identity
import Primitives

package struct Site: Hashable, Sendable {
    /// The source of its certificates.
    package enum Issuer: Hashable, Sendable {
        /// Plain HTTP.
        case none
        /// Files of the user's.
        case files
        /// The domain's own authority.
        case own
        /// The directory of an ACME server.
        case acme(String)
    }

    /// In lower case. `*.example.com` matches one label; `*` matches every name, by plain HTTP.
    package var names: [String] = []
    /// Those written with `http://`, where others aren't. `byScheme` gives them a site of their own before any order has them.
    package var plainNames: Set<String> = []
    /// Without a last slash; empty for the whole site.
    package var path = ""
    /// Whether the path matches itself alone, and nothing below it.
    package var isExact = false
    /// Whether the path is removed before the program sees a request.
    package var strips = false
    /// The program's port. `mesh apply` fills it in where the file names none.
    package var port: UInt16?
    /// Whether connections to the program are used for several requests.
    package var keepsAlive = false
    /// The ports of the hosts.
    package var httpPort: UInt16 = 80
    package var httpsPort: UInt16 = 443

    package var from: [IPNetwork] = []
    /// `USER:PASSWORD`. An order has bcrypt hashes in place of the passwords.
    package var passwords: [String] = []
    /// `WORKLOAD:PORT` of an oauth2-proxy.
    package var login = ""
    /// Mail addresses that the login lets in; empty for all that it knows.
    package var allowed: [String] = []

    /// `own`, `none` or an ACME directory; empty to decide by each name.
    package var authority = ""
    package var email = ""
    /// A DNS provider of lego's, its variables, and the name server at which its records are looked for.
    package var dns = ""
    package var variables: [String: String] = [:]
    package var resolver = ""
    /// Paths as the file has them, by the keys `certificate`, `key` and `trust`.
    package var files: [String: String] = [:]
    /// The content of those files. `mesh` sets it, never a file.
    package var contents: [String: String] = [:]

    package init() {}

    package static let letsEncrypt = "https://acme-v02.api.letsencrypt.org/directory"
    private static let privateEndings = [
        "internal", "local", "localhost", "lan", "home", "arpa", "test", "example",
    ]

    package func issuer(of name: String) -> Issuer {
        if plainNames.contains(name) { return .none }
        if files["certificate"] != nil { return .files }
        switch authority {
        case "none": return .none
        case "own": return .own
        case "":
            let labels = name.split(separator: ".")
            let isPrivate = labels.count < 2 || Site.privateEndings.contains(String(labels[labels.count - 1]))
            return isPrivate ? .own : .acme(Site.letsEncrypt)
        default: return .acme(authority)
        }
    }

    /// A site for the names with HTTPS, and one with the same guards for those without.
    package var byScheme: [Site] {
        guard !plainNames.isEmpty else { return [self] }
        var secure: Site = self
        secure.plainNames = []
        var plain: Site = secure
        secure.names.removeAll(where: plainNames.contains)
        plain.names.removeAll { !plainNames.contains($0) }
        (plain.authority, plain.dns, plain.resolver, plain.files, plain.variables) = (
            "none", "", "", [:], [:]
        )
        return [secure, plain]
    }

    /// The workload and port of `login`.
    package func loginCall(in namespace: String) -> WorkloadConfiguration.Call? {
        let parts = login.split(separator: ":").map(String.init)
        guard parts.count == 2, let port = UInt16(parts[1]), port > 0 else { return nil }
        let words = parts[0].split(separator: "/").map(String.init)
        guard let name = words.last, words.count <= 2,
            let target = try? ConfigurationGrammar.workload(
                namespace: words.count == 2 ? words[0] : namespace, name: name)
        else { return nil }
        return WorkloadConfiguration.Call(target: target, port: port)
    }
}

extension WorkloadName {
    /// The web server of a host's sites.
    package static let sites = try! WorkloadName(namespace: "mesh", name: "sites")
}

// MARK: - Writing

extension Site {
    /// All that differs from the defaults, as `init(fields:)` reads it.
    package var fields: [(key: String, text: String)] {
        let single = [
            ("path", path), ("exact", isExact ? "true" : ""), ("strip", strips ? "true" : ""),
            ("port", port.map { "\($0)" } ?? ""), ("keep-alive", keepsAlive ? "true" : ""),
            ("http", httpPort == 80 ? "" : "\(httpPort)"), ("https", httpsPort == 443 ? "" : "\(httpsPort)"),
            ("login", login), ("authority", authority), ("email", email), ("dns", dns),
            ("resolver", resolver),
        ]
        var all =
            names.map { ("name", plainNames.contains($0) ? "http://" + $0 : $0) }
            + single.filter { !$0.1.isEmpty }
        all += from.map { ("from", $0.description) } + passwords.map { ("password", $0) }
        all += allowed.map { ("allow", $0) }
        for pairs in [files, variables] { all += pairs.sorted { $0.key < $1.key }.map { ($0.key, $0.value) } }
        return all
    }

    /// As a config file has it.
    var value: ConfigurationValue {
        var members: [(name: String, texts: [ConfigurationValue])] = []
        for (key, text) in fields {
            if members.last?.name != key { members.append((key, [])) }
            members[members.count - 1].texts.append(.text(text))
        }
        return .fields(members.map { ($0.name, $0.texts.count == 1 ? $0.texts[0] : .list($0.texts)) })
    }

    package var item: CBOR {
        .array([
            .array(fields.map { .array([.text($0.key), .text($0.text)]) }),
            .members(contents, as: CBOR.text),
        ])
    }

    /// Nil for a site with a key of a later version: that key might keep outside clients out.
    package init?(_ item: CBOR) {
        guard let parts = try? CBORFields(array: item), let members = parts[1]?.asMembers else { return nil }
        try? self.init(
            fields: parts.array(0).map { item in
                let pair = try CBORFields(array: item, count: 2)
                return try (pair.text(0), pair.text(1))
            })
        contents.merge(members.compactMapValues(\.asText)) { $1 }
    }
}

extension ConfigurationKey {
    static let site = ConfigurationKey.list(
        "site", \.placement.sites, form: .sites, .ofKeeping, example: "app.example.com",
        """
        The names at which every host serves the program over HTTPS, with certificates that mesh obtains and \
        renews: `app.example.com`, `example.com/api`, or \
        `{name: [example.com, www.example.com], port: 8080}`. [https.md](../guides/https.md) lists the keys \
        for certificates and access.
        """,
        none: "none", value: { $0.value },
        read: { (text, _) throws(ConfigurationError) in try Site(parsing: text) })
}
