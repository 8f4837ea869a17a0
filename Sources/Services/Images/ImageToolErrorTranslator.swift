// Translates the errors of skopeo and umoci into messages that say what to do.

import Glibc
import HostSupport

package enum ImageToolErrorTranslator {
    static func commandError(fromToolOutput said: String, source: ImageSource) -> CommandError {
        // Remove names and addresses before matching, because they may contain any word, such as "x509" or "404".
        let lower = said.lowercased().split(separator: " ")
            .filter { word in source.registry.map { !word.contains($0.lowercased()) } ?? true }
            .filter { !$0.contains("://") }.joined(separator: " ")
        let registry = source.registry ?? "the source"
        func mentionsAny(_ words: String...) -> Bool { words.contains { lower.contains($0) } }
        if mentionsAny("no space left", "disk quota exceeded") {
            return FileWriteErrors.diskFull(source.title)
        }
        if mentionsAny("no image found in manifest list", "no image found in image index") {
            return CommandError(
                "there is no \(source.title) for this host's architecture",
                fix: "choose another tag, or an image that was built for it")
        }
        if mentionsAny("toomanyrequests", "too many requests") {
            return CommandError(
                "reached the pull rate limit of \(registry)", fix: "wait, or log in: --login USER")
        }
        if mentionsAny("unauthorized", "authentication required", "denied"), source.login != nil {
            return CommandError(
                "\(registry) rejected the user name and password for \(source.title)",
                fix: "try again, and check the image's name")
        }
        if mentionsAny("unauthorized", "authentication required", "denied", "invalid username/password") {
            return CommandError(
                "\(registry) denied access to \(source.title): it requires a login or does not exist",
                fix:
                    "check its name; to log in: mesh image pull --login USER \(source.title), or skopeo login \(registry)"
            )
        }
        if mentionsAny("manifest unknown", "name unknown", "not found", " 404 ", " 404,") {
            return CommandError("\(registry) has no \(source.title)", fix: "check its name and tag")
        }
        if mentionsAny("proxyconnect") {
            return CommandError(
                "cannot reach the proxy for \(registry): \(lastErrorMessage(inToolOutput: said))",
                fix: "change or clear HTTPS_PROXY; update: uses the value saved by mesh apply")
        }
        if mentionsAny("no such host", "server misbehaving", "temporary failure in name resolution") {
            return CommandError(
                "cannot resolve the registry \(registry)", fix: "check its name, and this host's DNS")
        }
        if mentionsAny("server gave http response to https client") {
            return CommandError(
                "\(registry) uses plain HTTP, which is allowed only for registries on this host",
                fix: "give it a certificate, or mark it as insecure in /etc/containers/registries.conf")
        }
        if mentionsAny("x509") {
            return CommandError(
                "cannot verify the certificate of \(registry): \(lastErrorMessage(inToolOutput: said))",
                fix: "put its CA certificate in /etc/containers/certs.d/\(registry)/ca.crt")
        }
        if mentionsAny(
            "connection refused", "i/o timeout", "no route to host", "network is unreachable",
            "unexpected eof",
            "connection reset", "deadline exceeded")
        {
            return CommandError(
                "the connection to \(registry) failed: \(lastErrorMessage(inToolOutput: said))",
                fix: "try again to resume the download")
        }
        return CommandError(
            "cannot pull \(source.title): \(lastErrorMessage(inToolOutput: said))", fix: "check the name")
    }

    /// Returns the last message of a log in the format `time=… level=… msg="…"`, or else the last line.
    package static func lastErrorMessage(inToolOutput said: String) -> String {
        // Skip tar's summary line, because the cause is printed before it.
        let lines = said.split(separator: "\n").filter { !$0.hasSuffix("due to previous errors") }
        guard let line = lines.last.map(String.init) else {
            return "no reason was given"
        }
        guard let start = line.range(of: "msg=\"") else { return line.trimmingSpace }
        var text = String(line[start.upperBound...])
        if text.hasSuffix("\"") { text.removeLast() }
        // Use only the last two parts, because each layer of the tool prefixes the cause with its own context.
        let parts = text.split(separator: "\\").joined().components(separatedBy: ": ")
        return parts.suffix(2).joined(separator: ": ")
    }
}

extension String {
    fileprivate func components(separatedBy separator: String) -> [String] {
        var parts = [String]()
        var rest = self
        while let place = rest.range(of: separator) {
            parts.append(String(rest[..<place.lowerBound]))
            rest = String(rest[place.upperBound...])
        }
        return parts + [rest]
    }

    fileprivate func range(of part: String) -> Range<String.Index>? {
        var start = startIndex
        while start < endIndex {
            if self[start...].hasPrefix(part) { return start..<index(start, offsetBy: part.count) }
            start = index(after: start)
        }
        return nil
    }

    fileprivate var trimmingSpace: String {
        String(drop { $0 == " " || $0 == "\t" || $0 == "•" })
    }
}
