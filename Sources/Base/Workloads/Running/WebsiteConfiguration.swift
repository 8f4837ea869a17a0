// An entry of the config key `site`: the host names at which browsers reach a workload on every host. Changing a site doesn't
// restart the workload.

import Identity
import Primitives

package struct WebsiteConfiguration: Hashable, Sendable {
    /// The source of a site's TLS certificates.
    package enum CertificateSource: Hashable, Sendable {
        /// No certificate: the site uses plain HTTP.
        case none
        /// Certificate files that the user provides.
        case files
        /// The domain's own certificate authority.
        case own
        /// An ACME server, identified by its directory URL.
        case acme(String)
    }

    /// The site's host names, in lower case. `*.example.com` matches one label, and `*` matches every name over plain HTTP.
    package var names: [String] = []
    /// The host names written with `http://`, in a site that also has HTTPS names. Before the site is deployed, `splitByScheme`
    /// moves the `http://` names to a separate site.
    package var plainNames: Set<String> = []
    /// The path prefix, without a trailing slash; empty for the whole site.
    package var path = ""
    /// Whether the path matches only itself, and nothing below it.
    package var isExact = false
    /// Whether the path prefix is removed before the program sees a request.
    package var strips = false
    /// The program's port. `mesh apply` fills it in if the config doesn't specify one.
    package var port: UInt16?
    /// Whether connections to the program are reused for several requests.
    package var keepsAlive = false
    /// The host ports on which the site is served.
    package var httpPort: UInt16 = 80
    package var httpsPort: UInt16 = 443

    package var from: [IPNetwork] = []
    /// The credentials of the site's users, each as `USER:PASSWORD`. In a deployment order, each password is replaced by its
    /// bcrypt hash.
    package var passwords: [String] = []
    /// The oauth2-proxy that authenticates clients, as `WORKLOAD:PORT`; empty for none.
    package var login = ""
    /// The email addresses that the login admits; empty for every authenticated user.
    package var allowed: [String] = []

    /// The certificate authority: `own`, `none` or an ACME directory URL. If empty, it is chosen for each name.
    package var authority = ""
    package var email = ""
    /// The settings for DNS challenges: lego's DNS provider, its environment variables, and the name server at which its records
    /// are checked.
    package var dns = ""
    package var variables: [String: String] = [:]
    package var resolver = ""
    /// The paths given in the config for the keys `certificate`, `key` and `trust`.
    package var files: [String: String] = [:]
    /// The contents of the files whose paths are in `files`. The `mesh` command fills this in; a config file never does.
    package var contents: [String: String] = [:]

    package init() {}

    package static let letsEncrypt = "https://acme-v02.api.letsencrypt.org/directory"
    private static let privateEndings = [
        "internal", "local", "localhost", "lan", "home", "arpa", "test", "example",
    ]

    package func tlsCertificateSource(forHostName name: String) -> CertificateSource {
        if plainNames.contains(name) { return .none }
        if files["certificate"] != nil { return .files }
        switch authority {
        case "none": return .none
        case "own": return .own
        case "":
            let labels = name.split(separator: ".")
            let isPrivate =
                labels.count < 2
                || WebsiteConfiguration.privateEndings.contains(String(labels[labels.count - 1]))
            return isPrivate ? .own : .acme(WebsiteConfiguration.letsEncrypt)
        default: return .acme(authority)
        }
    }

    /// This site split into one site for its HTTPS names, and one with the same access control for its plain HTTP names.
    package var splitByScheme: [WebsiteConfiguration] {
        guard !plainNames.isEmpty else { return [self] }
        var secure: WebsiteConfiguration = self
        secure.plainNames = []
        var plain: WebsiteConfiguration = secure
        secure.names.removeAll(where: plainNames.contains)
        plain.names.removeAll { !plainNames.contains($0) }
        (plain.authority, plain.dns, plain.resolver, plain.files, plain.variables) = (
            "none", "", "", [:], [:]
        )
        return [secure, plain]
    }

    /// Returns the workload and port that `login` names, or nil if `login` is empty or malformed.
    package func callRuleForLoginProxy(defaultNamespace namespace: String)
        -> WorkloadConfiguration.OutboundAccessRule?
    {
        let parts = login.split(separator: ":").map(String.init)
        guard parts.count == 2, let port = UInt16(parts[1]), port > 0 else { return nil }
        let words = parts[0].split(separator: "/").map(String.init)
        guard let name = words.last, words.count <= 2,
            let target = try? ConfigurationGrammar.parseWorkloadName(
                namespace: words.count == 2 ? words[0] : namespace, name: name)
        else { return nil }
        return WorkloadConfiguration.OutboundAccessRule(target: target, port: port)
    }
}

extension WorkloadName {
    /// The system workload that runs the web server for a host's sites.
    package static let sites = try! WorkloadName(namespace: "mesh", name: "sites")
}

// MARK: - Writing

extension WebsiteConfiguration {
    /// The settings that differ from their defaults, in the form that `init(fields:)` reads.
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

    /// The site as written in a config file.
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
            .textKeyedMap(contents, as: CBOR.text),
        ])
    }

    /// Decodes a site. Returns nil if the item is invalid, or has a key from a later version, because that key might restrict access.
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
    static let site = ConfigurationKey.listKey(
        "site", \.placement.sites, form: .sites, .ofKeeping, example: "app.example.com",
        """
        The names at which every host serves the program over HTTPS, with certificates that mesh obtains and \
        renews: `app.example.com`, `example.com/api`, or \
        `{name: [example.com, www.example.com], port: 8080}`. [https.md](../guides/https.md) lists the keys \
        for certificates and access.
        """,
        none: "none", value: { $0.value },
        read: { (text, _) throws(ConfigurationError) in try WebsiteConfiguration(parsing: text) })
}
