// Parses the values of a workload's configuration from text. The config file (read by `mesh`) and the equivalent command-line
// flags (read by `mesh-launch`) share this grammar, so they can't drift apart.

import Identity
import Primitives

/// An invalid configuration value, with advice on fixing it.
package struct ConfigurationError: Error, Hashable, Sendable, CustomStringConvertible {
    /// A description of the problem, which normally includes the offending value.
    package let what: String
    /// Advice on what to write instead.
    package let fix: String

    package init(_ what: String, fix: String) {
        self.what = what
        self.fix = fix
    }

    package var description: String { fix.isEmpty ? what : "\(what); \(fix)" }
}

extension ServicePort {
    /// Parses `8080` or `8080/udp`, as written on the command line.
    package init(parsing text: String) throws(ConfigurationError) {
        let parts = text.split(separator: "/", omittingEmptySubsequences: false)
        let port = try ConfigurationGrammar.parsePort(String(parts[0]))
        guard parts.count <= 2 else {
            throw ConfigurationError("\"\(text)\" is not a port", fix: "write 8080 or 8080/udp")
        }
        let flowProtocol = try ConfigurationGrammar.parseFlowProtocol(
            parts.count == 2 ? String(parts[1]) : "tcp")
        self.init(port, flowProtocol)
    }
}

extension WorkloadConfiguration.User {
    /// Parses `auto`, `keep`, `root` or the name of a Unix user.
    package init(parsing text: String) throws(ConfigurationError) {
        if text == "auto" {
            self = .automatic
            return
        }
        // Accept numbers and `user:group` here. They are valid only with an image, which `contradictions()` checks.
        let parts = text.split(separator: ":", omittingEmptySubsequences: false)
        let isName =
            parts.count <= 2
            && parts.allSatisfy { part in
                (1...32).contains(part.utf8.count) && part.utf8.first != UInt8(ascii: "-")
                    && part.utf8.allSatisfy {
                        NetworkAddressSyntax.isAlphanumeric($0) || "_-.".utf8.contains($0)
                    }
            }
        guard isName else { throw WorkloadConfiguration.User.invalidUserError(text) }
        self.init(spelling: text)
    }

    fileprivate static func invalidUserError(_ text: String) -> ConfigurationError {
        ConfigurationError(
            "user \"\(text)\" is not the name of a Unix user",
            fix: "write auto, keep, root or a user's name (not its number)")
    }

    /// An error if the user starts with a digit or has the form `user:group`, which only a program in a container image may use;
    /// otherwise nil.
    var errorForHostProgram: ConfigurationError? {
        guard case .named(let name) = self, let first = name.utf8.first else { return nil }
        let isNumber = (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(first)
        return isNumber || name.contains(":") ? WorkloadConfiguration.User.invalidUserError(name) : nil
    }
}

package enum ConfigurationGrammar {
    /// Parses a decimal port number from 1 to 65,535.
    package static func parsePort(_ text: String) throws(ConfigurationError) -> UInt16 {
        guard let port = decimalPort(text) else {
            throw ConfigurationError("\"\(text)\" is not a port", fix: portAdvice(text))
        }
        return port
    }

    private static func decimalPort(_ text: some StringProtocol) -> UInt16? {
        guard text.utf8.allSatisfy({ (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0) }) else {
            return nil
        }
        return UInt16(text).flatMap { $0 > 0 ? $0 : nil }
    }

    /// Returns advice for an invalid port, with specific hints for other tools' syntax: `8080/tcp`, `8000-8010`, `8080:80`.
    private static func portAdvice(_ text: String) -> String {
        func splitPorts(_ separator: Character) -> [UInt16]? {
            let parts = text.split(separator: separator, omittingEmptySubsequences: false).map(decimalPort)
            return parts.count > 1 && !parts.contains(nil) ? parts.compactMap { $0 } : nil
        }
        if splitPorts("-") != nil { return "list each port, because ranges aren't supported here" }
        if let port = splitPorts(":")?.last {
            return "write \(port) if the program listens on that port, because ports can't be mapped here"
        }
        let parts = text.split(separator: "/", omittingEmptySubsequences: false)
        if parts.count == 2, let port = decimalPort(parts[0]),
            FlowProtocol(named: parts[1].lowercased()) != nil
        {
            return "write only \(port), which covers both tcp and udp"
        }
        return "use a number from 1 to 65535"
    }

    package static func parseFlowProtocol(_ text: String) throws(ConfigurationError) -> FlowProtocol {
        guard let flowProtocol = FlowProtocol(named: text.lowercased()) else {
            let isWeb: Bool = ["http", "https", "http2", "h2", "h2c", "grpc"].contains(text.lowercased())
            throw ConfigurationError(
                "unknown protocol \"\(text)\"",
                fix: "use tcp or udp" + (isWeb ? "; serves also takes http and grpc, without TLS" : ""))
        }
        return flowProtocol
    }

    /// Parses an enum case from its raw value, ignoring letter case.
    ///
    /// - Parameters:
    ///   - key: the config key, for the error message.
    ///   - fix: the error's advice, which lists the valid values.
    static func parseKeyword<Word: RawRepresentable<String>>(
        _ text: String, of key: String, fix: String
    ) throws(ConfigurationError) -> Word {
        guard let word = Word(rawValue: text.lowercased()) else {
            throw ConfigurationError("unknown \(key) value \"\(text)\"", fix: fix)
        }
        return word
    }

    package static func parseDatapath(_ text: String) throws(ConfigurationError)
        -> WorkloadConfiguration.Datapath
    {
        try parseKeyword(text, of: "datapath", fix: "use auto, veth or slirp")
    }

    package static func parseConsistency(
        _ text: String
    ) throws(ConfigurationError) -> WorkloadConfiguration.Consistency {
        try parseKeyword(text, of: "consistency", fix: "use strong, eventual, witness or none")
    }

    package static func parseReplicaCount(_ text: String) throws(ConfigurationError) -> UInt64 {
        guard let count = UInt64(text), 1...Limits.stateReplicasMaximum ~= count else {
            throw ConfigurationError(
                "replicas \"\(text)\" isn't a number from 1 to \(Limits.stateReplicasMaximum)",
                fix: "use 3 if unsure")
        }
        return count
    }

    package static func parseFsyncPolicy(_ text: String) throws(ConfigurationError)
        -> WorkloadConfiguration.StateStoreSettings.DiskFlushPolicy
    {
        try parseKeyword(text, of: "fsync", fix: "use always, interval or none")
    }

    package static func parseConditionalPolicy(
        _ text: String
    ) throws(ConfigurationError) -> WorkloadConfiguration.StateStoreSettings.LocallyAtomicCommandPolicy {
        try parseKeyword(text, of: "conditional", fix: "use allow, warn or deny")
    }

    /// Validates a workload version: 1 to `Limits.versionBytesMaximum` bytes, without control characters.
    package static func parseVersion(_ text: String) throws(ConfigurationError) -> String {
        let count = text.utf8.count
        guard (1...Limits.versionBytesMaximum).contains(count) else {
            throw ConfigurationError(
                count == 0 ? "the version is empty" : "the version has \(count) bytes",
                fix: "use 1 to \(Limits.versionBytesMaximum) bytes")
        }
        guard text.unicodeScalars.allSatisfy({ $0.value >= 0x20 && !(0x7F...0x9F).contains($0.value) }) else {
            throw ConfigurationError(
                "the version contains a control character", fix: "use printable characters")
        }
        return text
    }

    /// Parses a namespace, after normalizing it with `MeshDNSNames.replacingUnderscores`.
    package static func parseNamespace(_ text: String) throws(ConfigurationError) -> String {
        let name = MeshDNSNames.replacingUnderscores(text)
        guard WorkloadName.isDNSLabel(name) else {
            throw invalidDNSLabelError(for: text, describedAs: "namespace")
        }
        guard !name.hasPrefix("v--") else {
            throw ConfigurationError(
                "namespace \"\(name)\" starts with v--, which is reserved for versions in names",
                fix: "choose another namespace")
        }
        return name
    }

    package static func parseWorkloadName(
        namespace: String, name: String
    ) throws(ConfigurationError) -> WorkloadName {
        let namespace = try self.parseNamespace(namespace)
        guard WorkloadName.isDNSLabel(MeshDNSNames.replacingUnderscores(name)) else {
            throw invalidDNSLabelError(for: name, describedAs: "workload")
        }
        guard
            let workload = try? WorkloadName(
                namespace: namespace, name: MeshDNSNames.replacingUnderscores(name))
        else {
            throw ConfigurationError(
                "the workload name \"\(name)\" is reserved", fix: "choose another name")
        }
        return workload
    }

    /// Validates a literal address and port for `listen` or `advertise`, and returns it unchanged.
    package static func validateEndpoint(
        _ text: String, allowsAnyAddress: Bool
    ) throws(ConfigurationError) -> String {
        var fix = "write address:port, such as 192.0.2.7:7400 or [2001:db8::7]:7400"
        let port = text.split(separator: ":").last.flatMap(decimalPort)
        if allowsAnyAddress, let port, [":\(port)", "*:\(port)", "\(port)"].contains(text) {
            fix = "write 0.0.0.0:\(port) for all addresses"
        } else if let port, text == "localhost:\(port)" {
            fix = "write 127.0.0.1:\(port)"
        }
        let (host, _) = try parseHostAndPort(text, fix: fix)
        guard NetworkAddressSyntax.isAddress(host) else {
            throw ConfigurationError("\"\(host)\" is not an address", fix: fix)
        }
        guard allowsAnyAddress || !NetworkAddressSyntax.isUnspecified(host) else {
            throw ConfigurationError(
                "\"\(text)\" is not a connectable address", fix: "advertise the host's own address")
        }
        return text
    }

    /// Parses the name of a directory directly in /run, which may also be given as its full path.
    package static func parseRunDirectory(_ written: String) throws(ConfigurationError) -> String {
        let prefix: String = ["/run/", "/var/run/"].first(where: written.hasPrefix) ?? ""
        let name: Substring = written.dropFirst(prefix.count).dropLast(written.hasSuffix("/") ? 1 : 0)
        guard (1...255).contains(name.utf8.count), name != ".", name != "..",
            !name.utf8.contains(where: { $0 == 0 || $0 == UInt8(ascii: "/") })
        else {
            throw ConfigurationError(
                "\"\(written)\" is not a directory directly in /run", fix: "write its name, such as gunicorn")
        }
        return String(name)
    }

    /// Parses the absolute path of a Unix socket, which must not contain `.` or `..`. Also accepts `unix:///run/x.sock`, and a
    /// directory's trailing slash.
    package static func parseSocketPath(_ written: String) throws(ConfigurationError) -> String {
        var text = written.hasPrefix("unix:///") ? String(written.dropFirst("unix://".count)) : written
        if text.hasSuffix("/") { text.removeLast() }
        let parts = text.split(separator: "/", omittingEmptySubsequences: false).dropFirst()
        guard text.hasPrefix("/"), text.utf8.count <= Limits.socketPathBytesMaximum,
            !text.utf8.contains(0), parts.allSatisfy({ !$0.isEmpty && $0 != "." && $0 != ".." })
        else {
            throw ConfigurationError(
                "\"\(written)\" is not the path of a unix socket",
                fix: "write an absolute path without . and .., of at most "
                    + "\(Limits.socketPathBytesMaximum) bytes")
        }
        return text
    }

    package static func parseHostAndPort(_ text: String, fix: String) throws(ConfigurationError) -> (
        String, UInt16
    ) {
        guard let colon = text.lastIndex(of: ":") else {
            throw ConfigurationError("\"\(text)\" has no port", fix: fix)
        }
        var host = String(text[..<colon])
        let port = try parsePort(String(text[text.index(after: colon)...]))
        if host.hasPrefix("["), host.hasSuffix("]"), host.utf8.count > 2 {
            host = String(host.dropFirst().dropLast())
            guard NetworkAddressSyntax.isIPv6(host) else {
                throw ConfigurationError("\"\(host)\" is not an IPv6 address", fix: fix)
            }
        } else if host.utf8.contains(UInt8(ascii: ":")) {
            throw ConfigurationError("\"\(text)\" is ambiguous", fix: "put an IPv6 address in [brackets]")
        }
        return (host, port)
    }

    /// Returns advice that suggests a valid name, such as `my-web` for `My_Web`, or nil if none can be derived from the text.
    static func dnsLabelSuggestion(_ text: String) -> String? {
        let label = String(text.lowercased().map { "_. ".contains($0) ? "-" : $0 })
        return WorkloadName.isDNSLabel(label)
            ? "write \(label), because a name may contain only a-z, 0-9 and -" : nil
    }

    private static func invalidDNSLabelError(for text: String, describedAs what: String) -> ConfigurationError
    {
        ConfigurationError(
            "\(what) \"\(text)\" is not a DNS label",
            fix: dnsLabelSuggestion(text)
                ?? "use 1 to \(Limits.nameBytesMaximum) characters (a-z, 0-9, -), with no - at either end"
        )
    }
}

extension WorkloadConfiguration.OutboundAccessRule {
    /// The call as written in a config: `default/web` or `default/web:8080`.
    package var spelling: String { port.map { "\(target):\($0)" } ?? target.description }
}
