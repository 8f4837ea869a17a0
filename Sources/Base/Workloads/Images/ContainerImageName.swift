// An image's name: `nginx`, `ghcr.io/a/b:1`, `localhost:5000/x@sha256:…`. The grammar is docker's.

import Primitives

package struct ContainerImageName: Hashable, Sendable {
    /// The registry's host; `docker.io` if the name doesn't specify one.
    package let registry: String
    package let repository: String
    /// The tag; `latest` if the name specifies neither a tag nor a digest.
    package let tag: String?
    /// The digest, as `sha256:` followed by 64 hexadecimal digits.
    package let digest: String?

    package init(parsing written: String) throws(ConfigurationError) {
        var text = written
        for scheme in ["docker://", "docker-daemon:"] where text.hasPrefix(scheme) {
            text = String(text.dropFirst(scheme.count))
        }
        func invalidNameError(
            _ what: String, _ fix: String = "use a name such as nginx:1.27 or registry.example/shop/web:2"
        )
            -> ConfigurationError
        { ConfigurationError("\"\(written)\" is not a valid image name: \(what)", fix: fix) }
        guard !text.isEmpty else { throw invalidNameError("it is empty") }
        guard !text.includes("://") else { throw invalidNameError("it is a URL") }
        var digest: String?
        if let at = text.firstIndex(of: "@") {
            let value = String(text[text.index(after: at)...])
            guard ContainerImageName.isDigest(value) else {
                throw invalidNameError("invalid digest \(value)", "write @sha256: followed by 64 hex digits")
            }
            digest = value
            text = String(text[..<at])
        }
        var tag: String?
        let lastPart = text.lastIndex(of: "/").map { text.index(after: $0) } ?? text.startIndex
        if let colon = text[lastPart...].firstIndex(of: ":") {
            let value = String(text[text.index(after: colon)...])
            guard ContainerImageName.isTag(value) else { throw invalidNameError("invalid tag \"\(value)\"") }
            tag = value
            text = String(text[..<colon])
        }
        var parts = text.split(separator: "/", omittingEmptySubsequences: false).map(String.init)
        var registry = ContainerImageName.usualRegistry
        if parts.count > 1, ContainerImageName.looksLikeRegistryHost(parts[0]) {
            registry = parts.removeFirst().lowercased()
            guard ContainerImageName.isHost(registry) else {
                throw invalidNameError("invalid registry \(registry)")
            }
            if registry == "index.docker.io" { registry = ContainerImageName.usualRegistry }
        }
        if registry == ContainerImageName.usualRegistry, parts.count == 1 { parts.insert("library", at: 0) }
        guard parts.allSatisfy(ContainerImageName.isPathComponent) else {
            let lowered = written.lowercased()
            guard
                lowered == written
                    || parts.contains(where: { !ContainerImageName.isPathComponent($0.lowercased()) })
            else {
                throw invalidNameError("it has capital letters", "write \(lowered)")
            }
            throw invalidNameError("path components may contain only a-z, 0-9 and single . _ -")
        }
        self.registry = registry
        repository = parts.joined(separator: "/")
        self.digest = digest
        self.tag = tag ?? (digest == nil ? "latest" : nil)
        guard fullName.utf8.count <= Limits.imageNameBytesMaximum else {
            throw invalidNameError("the full name is longer than \(Limits.imageNameBytesMaximum) bytes")
        }
    }

    private static let usualRegistry = "docker.io"

    /// The full name for requests to registries; a digest replaces the tag.
    package var reference: String {
        "\(registry)/\(repository)" + (digest.map { "@\($0)" } ?? tag.map { ":\($0)" } ?? "")
    }

    /// The full name, with both tag and digest if they were written.
    package var fullName: String {
        "\(registry)/\(repository)" + (tag.map { ":\($0)" } ?? "") + (digest.map { "@\($0)" } ?? "")
    }

    /// The short name that people write, normally without `docker.io/` and `library/`.
    package var shortName: String {
        let parts = repository.split(separator: "/").map(String.init)
        guard registry == ContainerImageName.usualRegistry else { return fullName }
        let usual = ContainerImageName.usualRegistry + "/"
        if parts.count == 2, parts[0] == "library" {
            return String(fullName.dropFirst(usual.count + "library/".count))
        }
        // Keep the registry if the name's first part would otherwise be parsed as a different registry.
        return ContainerImageName.looksLikeRegistryHost(parts[0])
            ? fullName : String(fullName.dropFirst(usual.count))
    }

    /// The repository's last path component, such as `nginx` for `docker.io/library/nginx:1.27`.
    package var lastPathComponent: String {
        repository.split(separator: "/").last.map(String.init) ?? repository
    }

    /// Whether the registry is `localhost` or a loopback address. Other registries may use plain HTTP only if registries.conf
    /// marks them as insecure.
    package var hasLocalRegistry: Bool {
        let host: Substring = registry.prefix { $0 != ":" }
        return host == "localhost" || registry.hasPrefix("[::1]")
            || IPAddress(parsing: String(host))?.isLoopback == true
    }

    // MARK: Grammar

    private static func looksLikeRegistryHost(_ part: String) -> Bool {
        part == "localhost" || part.contains(".") || part.contains(":")
    }

    /// Returns whether the text is a host name or address, optionally followed by a port.
    private static func isHost(_ text: String) -> Bool {
        var host = text
        if let colon = text.lastIndex(of: ":"), !text.hasSuffix("]") {
            guard (try? ConfigurationGrammar.parsePort(String(text[text.index(after: colon)...]))) != nil
            else {
                return false
            }
            host = String(text[..<colon])
        }
        if host.hasPrefix("["), host.hasSuffix("]") {
            return NetworkAddressSyntax.isIPv6(String(host.dropFirst().dropLast()))
        }
        return host.split(separator: ".", omittingEmptySubsequences: false).allSatisfy { label in
            let bytes = Array(label.utf8)
            return !bytes.isEmpty && bytes[0] != UInt8(ascii: "-")
                && bytes[bytes.count - 1] != UInt8(ascii: "-")
                && bytes.allSatisfy { NetworkAddressSyntax.isAlphanumeric($0) || $0 == UInt8(ascii: "-") }
        }
    }

    private static func isTag(_ text: String) -> Bool {
        let bytes = Array(text.utf8)
        return (1...128).contains(bytes.count) && ![UInt8(ascii: "."), UInt8(ascii: "-")].contains(bytes[0])
            && bytes.allSatisfy { NetworkAddressSyntax.isAlphanumeric($0) || "_.-".utf8.contains($0) }
    }

    package static func isDigest(_ text: String) -> Bool {
        text.hasPrefix("sha256:") && text.utf8.count == 71 && [UInt8](hex: text.dropFirst(7)) != nil
            && text == text.lowercased()
    }

    /// Returns whether the text is a valid path component: lower-case letters and digits, with `.`, `_`, `__` or dashes between them.
    private static func isPathComponent(_ text: String) -> Bool {
        var between = ""
        var isAfterLetter = false
        for character in text {
            if character.isASCII, character.isLowercase || character.isNumber {
                guard between.isEmpty || isAfterLetter && isSeparator(between) else { return false }
                between = ""
                isAfterLetter = true
            } else {
                between.append(character)
            }
        }
        return isAfterLetter && between.isEmpty
    }

    private static func isSeparator(_ text: String) -> Bool {
        [".", "_", "__"].contains(text) || text.allSatisfy { $0 == "-" }
    }
}

extension Limits {
    package static let imageNameBytesMaximum = 512
}
