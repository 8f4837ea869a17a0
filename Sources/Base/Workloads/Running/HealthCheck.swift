// The `health` key: how a runner checks that a program works, modelled on Docker's healthcheck.

import Primitives

package struct HealthCheck: Hashable, Sendable {
    package enum CheckMethod: Hashable, Sendable {
        /// A command that runs inside the workload, and passes if it exits with 0.
        case command([String])
        /// An HTTP or TCP probe that is made from inside the workload.
        case probe(HealthCheckPortProbe)
    }

    package var test: CheckMethod
    /// The delay between the end of one check and the start of the next.
    package var interval = MonotonicTime.Duration.seconds(30)
    /// The time after which a running check counts as failed.
    package var timeout = MonotonicTime.Duration.seconds(30)
    /// The number of consecutive failures after which the program is unhealthy.
    package var retries: UInt32 = 3
    /// The time that the program may take to start, in addition to the time for `retries` checks.
    package var startPeriod = MonotonicTime.Duration.seconds(0)
    /// The maximum delay between checks until the first one passes.
    package var startInterval = MonotonicTime.Duration.seconds(5)
    /// The program in whose file system a check command runs, if the workload has several. Nil means the workload's own file
    /// system, which is the first program's if there is a `primaryProgram`.
    package var program: String?
    /// Whether an unhealthy program is restarted.
    package var restarts = true

    package init(test: CheckMethod) { self.test = test }

    /// The request that makes a launch run the check once.
    package var runRequest: ProgramExecRequest {
        switch test {
        case .command(let words):
            var order = ProgramExecRequest(words: words.map { Array($0.utf8) })
            order.program = program
            return order
        case .probe(let probe):
            var order = ProgramExecRequest(words: [Array("check".utf8)])
            order.probe = probe
            return order
        }
    }
}

/// A probe of one of the workload's ports, at whichever of its addresses has a listener.
package struct HealthCheckPortProbe: Hashable, Sendable {
    package var port: UInt16
    /// The HTTP path to request; nil if a connection is enough.
    package var path: String?

    package init(port: UInt16, path: String?) {
        self.port = port
        self.path = path
    }

    /// The probe as written in a configuration.
    package var description: String {
        path.map { "http://localhost:\(port)\($0)" } ?? "tcp://localhost:\(port)"
    }
}

// MARK: - Parsing

extension ConfigurationGrammar {
    private static let testFix =
        "write http://localhost:8080/health, tcp://localhost:5432 or a command such as [pg_isready, -q]"

    /// Parses a check given as one string: a URL or port of the workload itself, or a shell command. Returns nil for `none`.
    package static func parseHealthCheck(_ text: String) throws(ConfigurationError) -> HealthCheck? {
        if ["none", "no", "off", "false"].contains(text.lowercased()) { return nil }
        guard let end = text.firstBounds(of: "://") else {
            if let port = UInt16(text), port > 0 {
                return HealthCheck(test: .probe(HealthCheckPortProbe(port: port, path: nil)))
            }
            if let scheme = suggestedURLScheme(for: text) {
                throw ConfigurationError(
                    "\"\(text)\" is neither a command nor a URL: \(scheme):// is missing",
                    fix: "write \(scheme)://\(text)")
            }
            return HealthCheck(test: .command(["/bin/sh", "-c", text]))
        }
        let scheme = text[..<end.lower].lowercased()
        guard !scheme.contains(" ") else { return HealthCheck(test: .command(["/bin/sh", "-c", text])) }
        guard scheme == "http" || scheme == "tcp" else {
            throw ConfigurationError(
                "health checks don't support \(scheme)",
                fix: scheme == "https" ? "write test: [curl, -fsk, \"\(text)\"]" : testFix)
        }
        let rest = text[end.upper...]
        let place = rest.prefix { $0 != "/" && $0 != "?" }
        var path = String(rest.dropFirst(place.count))
        guard scheme == "http" || path.isEmpty || path == "/" else {
            throw ConfigurationError("\"\(text)\" has a path, which requires http", fix: testFix)
        }
        if !path.hasPrefix("/") { path = "/" + path }
        guard path.utf8.allSatisfy({ $0 > 0x20 && $0 < 0x7F }) else {
            throw ConfigurationError(
                "\"\(text)\" contains characters that are invalid in a URL",
                fix: "percent-encode them, as in %20")
        }
        let colon = place.last == "]" ? nil : place.lastIndex(of: ":")
        let host = String(place[..<(colon ?? place.endIndex)]).lowercased()
        guard ["", "localhost", "127.0.0.1", "[::1]", "0.0.0.0", "[::]"].contains(host) else {
            throw ConfigurationError(
                "a health check can connect only to its own workload, not to \(host)",
                fix: "use localhost instead, or test: [curl, -fs, \"\(text)\"]")
        }
        guard let colon else {
            guard scheme == "http" else { throw ConfigurationError("\"\(text)\" has no port", fix: testFix) }
            return HealthCheck(test: .probe(HealthCheckPortProbe(port: 80, path: path)))
        }
        let port = try parsePort(String(place[place.index(after: colon)...]))
        return HealthCheck(
            test: .probe(HealthCheckPortProbe(port: port, path: scheme == "http" ? path : nil)))
    }

    /// Returns the URL scheme that is missing from a text such as `localhost:8080/health`. Returns nil if the text looks like a
    /// command.
    private static func suggestedURLScheme(for text: String) -> String? {
        guard let colon = text.firstIndex(of: ":"), colon > text.startIndex, !text.contains(" ") else {
            return nil
        }
        let rest = text[text.index(after: colon)...]
        let port = rest.prefix { $0 != "/" }
        guard UInt16(port) != nil else { return nil }
        return port.count == rest.count ? "tcp" : "http"
    }

    /// Parses a check in Docker's list form (`[CMD, …]`, `[CMD-SHELL, …]` or `[NONE]`), or as a command's plain arguments.
    package static func parseHealthCheck(words: [String]) throws(ConfigurationError) -> HealthCheck? {
        switch (words.first, words.count) {
        case ("NONE", 1): return nil
        case ("CMD", 2...): return HealthCheck(test: .command(Array(words.dropFirst())))
        case ("CMD-SHELL", 2): return HealthCheck(test: .command(["/bin/sh", "-c", words[1]]))
        case (let first?, _) where first != "CMD" && first != "CMD-SHELL" && !first.isEmpty:
            return HealthCheck(test: .command(words))
        default:
            throw ConfigurationError(
                "the check [\(words.joined(separator: ", "))] has no command", fix: testFix)
        }
    }

    /// Parses a duration in Docker's syntax: `1m30s`, `500ms` or `1.5h`. A bare number means seconds.
    package static func parseDuration(_ text: String) throws(ConfigurationError) -> MonotonicTime.Duration {
        let fix = "write 30s, 1m30s or 500ms, up to one day"
        let units: [String: Double] = ["ms": 1, "us": 0.001, "s": 1_000, "m": 60_000, "h": 3_600_000]
        let plain: Double? = Double(text.filter { $0 != " " }).flatMap { $0 >= 0 ? $0 * 1_000 : nil }
        guard let milliseconds = plain ?? DurationParser.milliseconds(text.lowercased(), units: units) else {
            throw ConfigurationError("\"\(text)\" is not a valid duration", fix: fix)
        }
        guard milliseconds.isFinite, milliseconds <= Double(Limits.healthDurationMaximum.milliseconds) else {
            throw ConfigurationError("\(text) is too long", fix: fix)
        }
        return .milliseconds(UInt64(milliseconds.rounded()))
    }

    static func formatDuration(_ duration: MonotonicTime.Duration) -> String {
        duration.milliseconds % 1_000 == 0
            ? "\(duration.milliseconds / 1_000)s" : "\(duration.milliseconds)ms"
    }
}

extension String {
    /// Returns the bounds of the first occurrence of `text`, without using Foundation.
    fileprivate func firstBounds(of text: String) -> (lower: Index, upper: Index)? {
        var start = startIndex
        while start < endIndex {
            if self[start...].hasPrefix(text) { return (start, index(start, offsetBy: text.count)) }
            start = index(after: start)
        }
        return nil
    }
}

extension HealthCheck {
    /// The check as written in a config file.
    var value: ConfigurationValue {
        let test: ConfigurationValue =
            switch test {
            case .command(let words): .list((["CMD"] + words).map { .text($0) })
            case .probe(let probe): .text(probe.description)
            }
        return .fields(
            [
                ("test", test), ("interval", .text(ConfigurationGrammar.formatDuration(interval))),
                ("timeout", .text(ConfigurationGrammar.formatDuration(timeout))),
                ("retries", .text("\(retries)")),
                ("start-period", .text(ConfigurationGrammar.formatDuration(startPeriod))),
                ("start-interval", .text(ConfigurationGrammar.formatDuration(startInterval))),
                ("restart", .text(restarts ? "true" : "false")),
            ] + (program.map { [("program", .text($0))] } ?? []))
    }

    /// The error in these settings; nil if they are consistent.
    package var validationError: ConfigurationError? {
        if interval < Limits.healthIntervalMinimum || startInterval < Limits.healthIntervalMinimum {
            return ConfigurationError(
                "the health check interval is too short", fix: "write interval: 1s, or more")
        }
        if timeout.milliseconds == 0 {
            return ConfigurationError("the health check timeout is 0", fix: "write timeout: 5s, or more")
        }
        guard (1...Limits.healthRetriesMaximum).contains(retries) else {
            return ConfigurationError(
                "retries: \(retries) is out of range", fix: "write 1 to \(Limits.healthRetriesMaximum)")
        }
        return nil
    }
}

// MARK: - Encoding

extension HealthCheck {
    package var item: CBOR {
        let tested: CBOR =
            switch test {
            case .command(let words): .texts(words)
            case .probe(let probe): probe.item
            }
        let durations = [interval, timeout, startPeriod, startInterval].map { CBOR.unsigned($0.milliseconds) }
        let last = program.map { [CBOR.text($0)] } ?? []
        return .array([tested, .unsigned(UInt64(retries)), .bool(restarts)] + durations + last)
    }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "health", atLeast: 7)
        retries = try fields.integer(1)
        restarts = try fields.bool(2)
        test =
            try fields[0]?.asArray == nil
            ? .probe(HealthCheckPortProbe(fields.item(0))) : .command(fields.texts(0))
        interval = try fields.duration(3, maximum: Limits.healthDurationMaximum)
        timeout = try fields.duration(4, maximum: Limits.healthDurationMaximum)
        startPeriod = try fields.duration(5, maximum: Limits.healthDurationMaximum)
        startInterval = try fields.duration(6, maximum: Limits.healthDurationMaximum)
        program = fields[7]?.asText
        try fields.require(test != .command([]) && validationError == nil)
    }
}

extension HealthCheckPortProbe {
    var item: CBOR {
        .map([CBOR.Pair(.unsigned(UInt64(port)), path.map { .text($0) } ?? .null)])
    }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(item, of: "probe")
        guard fields.count == 1, let pair = fields.pairs.first, let port = pair.key.asPort else {
            throw fields.invalidFieldError()
        }
        self.init(port: port, path: pair.value.asText)
        try fields.require(pair.value == .null || path?.hasPrefix("/") == true)
    }
}

extension Limits {
    /// The delay from a program's start to its first health check. While the program is starting, the delay doubles after each
    /// check, up to `HealthCheck.startInterval`.
    package static let firstHealthPause = MonotonicTime.Duration.milliseconds(100)
    package static let healthIntervalMinimum = MonotonicTime.Duration.milliseconds(10)
    package static let healthDurationMaximum = MonotonicTime.Duration.seconds(86_400)
    package static let healthRetriesMaximum: UInt32 = 1_000
}
