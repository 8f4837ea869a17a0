// A user name and password for a registry. skopeo reads them from an in-memory file, so that they don't appear in its command line.

import Glibc
import HostSupport
import Primitives
import SystemIO
import Workloads

package struct RegistryLogin {
    /// `USER:PASSWORD` in Base64, as in Docker's config file and HTTP Basic authentication.
    let encoded: String

    package init(user: String, password: String) {
        encoded = Base64.encode(Array("\(user):\(password)".utf8))
    }

    init?(encoded: String?) {
        guard let encoded, !encoded.isEmpty,
            encoded.allSatisfy({ $0.isASCII && ($0.isLetter || $0.isNumber || "+/=".contains($0)) })
        else { return nil }
        self.encoded = encoded
    }

    /// Returns an in-memory file with the login, in the format of Docker's config file.
    func makeAuthFile(for registry: String) throws(CommandError) -> InheritedMemoryFile {
        let entry = JSON.object(["auth": .text(encoded)])
        let content = JSON.object([
            "auths": .object([JSON.Member(key: registry, value: entry)])
        ])
        return try InheritedMemoryFile(Array("\(content)".utf8))
    }
}

// MARK: - The user's logins

extension RegistryLogin {
    /// Finds the login that podman, skopeo or docker has for an image, searching in the same order as skopeo.
    ///
    /// - Returns: the login, and whether skopeo finds it by itself, which it doesn't for Docker's `credsStore` or `DOCKER_AUTH_CONFIG`.
    static func find(for name: ContainerImageName) -> (login: RegistryLogin, isKnownToSkopeo: Bool)? {
        let variables: [String: String] = ProcessEnvironment.environment()
        let home: String = variables["HOME"] ?? ""
        let files: [String] = [
            variables["REGISTRY_AUTH_FILE"] ?? variables["XDG_RUNTIME_DIR"].map {
                $0 + "/containers/auth.json"
            }
                ?? "/run/containers/\(geteuid())/auth.json",
            (variables["XDG_CONFIG_HOME"] ?? home + "/.config") + "/containers/auth.json",
            (variables["DOCKER_CONFIG"] ?? home + "/.docker") + "/config.json",
        ]
        let given: JSON? = variables["DOCKER_AUTH_CONFIG"].flatMap { JSON(parsing: Array($0.utf8)) }
        if let entry = given.flatMap({ bestMatchingEntry(in: $0["auths"], for: name) }),
            let login = RegistryLogin(encoded: entry.value["auth"].text)
        {
            return (login, false)
        }
        for case let content? in files.map({ FileBytes.read($0).flatMap(JSON.init(parsing:)) }) {
            let entry: JSON.Member? = bestMatchingEntry(in: content["auths"], for: name)
            if let helper = bestMatchingEntry(in: content["credHelpers"], for: name),
                let login = queryCredentialHelper(helper.value.text, for: helper.key)
            {
                return (login, true)
            }
            if let login = RegistryLogin(encoded: entry?.value["auth"].text) { return (login, true) }
            // Query the `credsStore` helper only if `auths` has an entry for the registry; docker adds an empty entry for each
            // stored login. This avoids opening a keyring for registries that have no login.
            if let entry, let login = queryCredentialHelper(content["credsStore"].text, for: entry.key) {
                return (login, false)
            }
        }
        return nil
    }

    /// Returns the entry whose key matches the image most specifically: its registry, in any of Docker's spellings, or a path
    /// below that.
    private static func bestMatchingEntry(in entries: JSON, for name: ContainerImageName) -> JSON.Member? {
        guard case .object(let members) = entries else { return nil }
        func normalizedRegistryScope(_ key: String) -> String {
            let parts: [Substring] = key.split(separator: "/")
            let place: String =
                key.hasPrefix("http") && parts.count > 1 && parts[0].hasSuffix(":") ? String(parts[1]) : key
            return ["index.docker.io", "registry-1.docker.io"].contains(place) ? "docker.io" : place
        }
        return members.filter {
            "\(name.registry)/\(name.repository)".isWithin(path: normalizedRegistryScope($0.key))
        }
        .max { normalizedRegistryScope($0.key).count < normalizedRegistryScope($1.key).count }
    }

    /// Queries one of Docker's credential helpers. A helper that waits for a passphrase is killed after 30 s.
    private static func queryCredentialHelper(_ helper: String?, for server: String) -> RegistryLogin? {
        guard let helper, !helper.isEmpty, !helper.contains("/") else { return nil }
        let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + 30_000
        let input = ExternalToolResult.Pipe(STDIN_FILENO) { _ = FileBytes.write(Array(server.utf8), to: $0) }
        guard
            let run = try? ExternalToolResult.run(
                ["docker-credential-\(helper)", "get"], through: input,
                hasStalled: { MonotonicTime.millisecondsExcludingSuspend() > deadline }),
            run.hasSucceeded, let answer = JSON(parsing: run.output), let user = answer["Username"].text,
            let secret = answer["Secret"].text
        else { return nil }
        return RegistryLogin(user: user, password: secret)
    }
}
