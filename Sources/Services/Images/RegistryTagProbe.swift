// Queries a registry for a tag's digest with a HEAD request, which rate-limited registries don't count as a pull. skopeo has no
// such command.

import Glibc
import HostSupport
import Primitives
import SystemIO
import Workloads

package enum RegistryTagProbe {
    package enum TagDigestResult: Equatable {
        case digest(String)
        /// The registry requires a login, or rejects the one that was sent.
        case refused
        /// The probe couldn't determine the tag's digest, for example because the registry is unreachable or may have a mirror.
        case unknown
    }

    private static let types: [String] = [
        "application/vnd.oci.image.index.v1+json",
        "application/vnd.docker.distribution.manifest.list.v2+json",
        "application/vnd.oci.image.manifest.v1+json", "application/vnd.docker.distribution.manifest.v2+json",
    ]

    package static func queryTagDigest(for name: ContainerImageName, _ paths: MeshPaths) -> TagDigestResult {
        guard let tag = name.tag, !mayUseMirror(name.registry) else { return .unknown }
        let access = RegistryCredentialStore(paths)
        let basic: [String] =
            (RegistryLogin.find(for: name)?.login ?? access.login(for: name)).map {
                ["Authorization: Basic \($0.encoded)"]
            } ?? []
        let host: String = name.registry == "docker.io" ? "registry-1.docker.io" : name.registry
        let address: String =
            "\(name.hasLocalRegistry ? "http" : "https")://\(host)/v2/\(name.repository)/manifests/\(tag)"
        func sendHeadRequest(_ fields: [String]) -> HTTPMessageHead? {
            let bytes: [UInt8]? = runCurl(
                ["--head", address], fields + ["Accept: \(types.joined(separator: ", "))"])
            return bytes.flatMap { HTTPMessageHead.splitAtEmptyLine($0) }.map {
                HTTPMessageHead(parsing: $0.lines)
            }
        }
        let answer: TagDigestResult? = try? access.withStoredProxyEnvironment(for: name) {
            var response: HTTPMessageHead? = sendHeadRequest([])
            if response?.status == 401, let challenge = response?.fields["www-authenticate"] {
                guard let fields = authorizationHeaders(challenge, basic, for: name) else { return .unknown }
                response = sendHeadRequest(fields)
            }
            if response?.status == 401 { return .refused }
            guard response?.status == 200, let digest = response?.fields["docker-content-digest"],
                ContainerImageName.isDigest(digest)
            else { return .unknown }
            return .digest(digest)
        }
        return answer ?? .unknown
    }

    /// Returns the header fields that answer a registry's authentication challenge, or nil if its token service can't be queried.
    private static func authorizationHeaders(
        _ challenge: String, _ basic: [String], for name: ContainerImageName
    )
        -> [String]?
    {
        guard challenge.lowercased().hasPrefix("bearer ") else { return basic }
        let parts: [String] = challenge.dropFirst("bearer ".count).split(
            separator: "\"", omittingEmptySubsequences: false
        ).map(String.init)
        func authChallengeParameter(_ key: String) -> String? {
            parts.dropLast().firstIndex { $0.hasSuffix(key + "=") }.map { parts[$0 + 1] }
        }
        // Require HTTPS for the token service unless the registry is on this host, so that the password isn't sent in the clear.
        guard let realm = authChallengeParameter("realm"),
            realm.hasPrefix("https://") || name.hasLocalRegistry && realm.hasPrefix("http://")
        else { return nil }
        let query: [String] =
            ["scope=repository:\(name.repository):pull"]
            + (authChallengeParameter("service").map { ["service=\($0)"] } ?? [])
        guard
            let body = runCurl(
                ["--get", "--url", realm] + query.flatMap { ["--data-urlencode", $0] }, basic)
        else { return nil }
        let answer: JSON? = JSON(parsing: body)
        guard let token = answer?["token"].text ?? answer?["access_token"].text,
            token.utf8.allSatisfy({ $0 > 0x20 && $0 < 0x7F })
        else { return [] }
        return ["Authorization: Bearer \(token)"]
    }

    /// Runs curl, and returns its output. The header fields are passed in an in-memory file, because they may contain a password.
    private static func runCurl(_ words: [String], _ fields: [String]) -> [UInt8]? {
        guard let file = try? InheritedMemoryFile(Array(fields.map { $0 + "\n" }.joined().utf8)) else {
            return nil
        }
        defer { withExtendedLifetime(file) {} }
        let options: [String] = [
            "curl", "--disable", "--silent", "--globoff", "--suppress-connect-headers", "--connect-timeout",
            "5", "--max-time", "20",
            "--header", "@" + file.path,
        ]
        return (try? ExternalToolResult.run(options + words)).flatMap { $0.hasSucceeded ? $0.output : nil }
    }

    /// Returns whether the host's `registries.conf` mentions the registry, in which case skopeo may use a mirror instead.
    private static func mayUseMirror(_ registry: String) -> Bool {
        let home: String = ProcessEnvironment.environment()["HOME"] ?? ""
        return ["/etc/containers/registries.conf", home + "/.config/containers/registries.conf"].contains {
            file in
            ([file] + FileBytes.entryNames(inDirectory: file + ".d").map { "\(file).d/\($0)" }).compactMap(
                FileBytes.readText
            )
            .contains { text in
                text.split(separator: "\n").map { $0.drop { $0 == " " } }.contains {
                    ($0.hasPrefix("prefix") || $0.hasPrefix("location"))
                        && ($0.contains(registry) || $0.contains("*"))
                }
            }
        }
    }
}
