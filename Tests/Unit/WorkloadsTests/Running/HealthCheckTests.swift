import Primitives
import Testing

@testable import Workloads

@Suite struct HealthCheckTests {
    @Test(
        "a health probe can be written as an HTTP URL, a TCP URL or a port",
        arguments: [
            ("http://localhost:8080/health?full=1", "http://localhost:8080/health?full=1"),
            ("HTTP://127.0.0.1:8080", "http://localhost:8080/"), ("http://[::1]/x", "http://localhost:80/x"),
            ("tcp://localhost:5432", "tcp://localhost:5432"), ("5432", "tcp://localhost:5432"),
        ])
    func probes(_ text: String, _ wanted: String) throws {
        let check = try #require(try ConfigurationGrammar.parseHealthCheck(text))
        guard case .probe(let probe) = check.test else {
            Issue.record("\(check)")
            return
        }
        #expect(probe.description == wanted)
        #expect(try HealthCheck(check.item) == check)
    }

    @Test("a health command runs in a shell if given as a string, and directly if given as a list")
    func commands() throws {
        let shell = HealthCheck(test: .command(["/bin/sh", "-c", "curl -f http://localhost/ || exit 1"]))
        #expect(try ConfigurationGrammar.parseHealthCheck("curl -f http://localhost/ || exit 1") == shell)
        #expect(
            try ConfigurationGrammar.parseHealthCheck(words: [
                "CMD-SHELL", "curl -f http://localhost/ || exit 1",
            ])
                == shell)
        let words = HealthCheck(test: .command(["pg_isready", "-q"]))
        #expect(try ConfigurationGrammar.parseHealthCheck(words: ["CMD", "pg_isready", "-q"]) == words)
        #expect(try ConfigurationGrammar.parseHealthCheck(words: ["pg_isready", "-q"]) == words)
        #expect(try ConfigurationGrammar.parseHealthCheck(words: ["NONE"]) == nil)
        #expect(try ConfigurationGrammar.parseHealthCheck("None") == nil)
        #expect(try HealthCheck(words.item) == words)
    }

    @Test(
        "an unsupported health probe is refused with a fix",
        arguments: [
            ("https://localhost/", "curl, -fsk"), ("http://db.mesh:5432/", "use localhost"),
            ("tcp://localhost", "tcp://localhost:5432"), ("tcp://localhost:80/x", "write http://"),
            ("http://localhost:99999/", "1 to 65535"), ("http://localhost/ü", "%20"),
        ])
    func refuses(_ text: String, _ fix: String) {
        let error = #expect(throws: ConfigurationError.self) {
            try ConfigurationGrammar.parseHealthCheck(text)
        }
        #expect(error?.fix.contains(fix) == true, "\(error?.fix ?? "")")
    }

    @Test("spans are docker's, and end at a day")
    func durations() throws {
        for (text, milliseconds) in [
            ("1m30s", 90_000), ("500ms", 500), ("1.5s", 1_500), ("30", 30_000), ("24h", 86_400_000),
            ("0s", 0),
        ] as [(String, UInt64)] {
            #expect(try ConfigurationGrammar.parseDuration(text) == .milliseconds(milliseconds), "\(text)")
        }
        for text in ["", "s", "5x", "-1s", "24h1s", "1e99s", "nan", "soon"] {
            #expect(throws: ConfigurationError.self, "\(text)") {
                try ConfigurationGrammar.parseDuration(text)
            }
        }
    }

    @Test("intervals, timeouts and retries have their least and most")
    func limits() {
        var check = HealthCheck(test: .probe(HealthCheckPortProbe(port: 1, path: nil)))
        check.interval = Limits.healthIntervalMinimum
        check.retries = Limits.healthRetriesMaximum
        #expect(check.validationError == nil)
        check.retries += 1
        #expect(check.validationError != nil)
        check.retries = 1
        check.interval = .milliseconds(9)
        #expect(check.validationError != nil)
        check.interval = Limits.healthDurationMaximum
        #expect(check.validationError == nil)
        check.timeout = .seconds(0)
        #expect(check.validationError != nil)
    }
}
