import Primitives

/// The URL of a collector that receives spans by OTLP over plain HTTP, such as `http://127.0.0.1:4318`.
package struct TelemetryEndpoint: Hashable, Sendable, CustomStringConvertible {
    /// The collector's host name or address. An IPv6 address has no brackets.
    package let host: String
    package let port: UInt16
    /// The path before `/v1/traces`, without a trailing slash.
    package let base: String

    /// The path that spans are posted to (OTLP specification, "OTLP/HTTP Request").
    package var path: String { base + "/v1/traces" }

    /// The host and port, as written in a URL and the `Host` header.
    package var authority: String {
        host.utf8.contains(UInt8(ascii: ":")) ? "[\(host)]:\(port)" : "\(host):\(port)"
    }

    package var description: String { "http://\(authority)\(base)" }

    /// Parses `http://HOST:PORT` with an optional path. The port defaults to OTLP's standard port.
    package init(parsing text: String) throws(ConfigurationError) {
        let fix = "write http://HOST:PORT, such as http://127.0.0.1:4318, or none"
        let scheme = "http://"
        guard text.hasPrefix(scheme) else {
            throw ConfigurationError("otlp \"\(text)\" is not a valid collector URL", fix: fix)
        }
        let rest = text.dropFirst(scheme.utf8.count)
        let authority = String(rest.prefix { $0 != "/" })
        var base = String(rest.dropFirst(authority.count))
        while base.hasSuffix("/") { base.removeLast() }
        let isVisible = base.utf8.allSatisfy { (0x21...0x7E).contains($0) && !"?#\"\\".utf8.contains($0) }
        guard isVisible, text.utf8.count <= Limits.telemetryEndpointBytesMaximum else {
            throw ConfigurationError("otlp \"\(text)\" is not a valid collector URL", fix: fix)
        }
        let isBare = authority.hasSuffix("]") || !authority.utf8.contains(UInt8(ascii: ":"))
        let (host, port) = try ConfigurationGrammar.parseHostAndPort(
            isBare ? authority + ":\(TelemetryEndpoint.standardPort)" : authority, fix: fix)
        guard NetworkAddressSyntax.isAddress(host) || NetworkAddressSyntax.isHostName(host.lowercased())
        else {
            throw ConfigurationError("\"\(host)\" is not a host name or address", fix: fix)
        }
        self.host = host.lowercased()
        self.port = port
        self.base = base
    }

    private static let standardPort = 4318
}

extension ConfigurationGrammar {
    /// Parses a collector's URL. Returns nil for `none`.
    package static func parseTelemetryEndpoint(_ text: String) throws(ConfigurationError)
        -> TelemetryEndpoint?
    {
        text.lowercased() == "none" ? nil : try TelemetryEndpoint(parsing: text)
    }

    package static func parseFlowRecordRequirement(
        _ text: String
    ) throws(ConfigurationError) -> WorkloadConfiguration.FlowRecordFailurePolicy {
        try parseKeyword(text, of: "records", fix: "use optional or required")
    }
}

extension Limits {
    /// The maximum length of a collector's URL.
    package static let telemetryEndpointBytesMaximum = 255
}
