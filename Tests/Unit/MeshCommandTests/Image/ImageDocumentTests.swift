import Primitives
import Testing
import Workloads

@testable import HostSupport
@testable import Images
@testable import MeshCommand

@Suite struct ImageDocumentTests {
    private func check(_ text: String) -> HealthCheck? {
        ImageMetadata.parseHealthCheck(JSON(parsing: Array(text.utf8)) ?? .null)
    }

    @Test("an image's health check is imported with its timings, and doesn't restart the program")
    func healthChecks() throws {
        let shell = try #require(
            check(
                """
                {"Test":["CMD-SHELL","curl -f localhost || exit 1"],"Interval":5000000000,"Timeout":2000000000,\
                "StartPeriod":1000000000,"Retries":7}
                """))
        #expect(shell.test == .command(["/bin/sh", "-c", "curl -f localhost || exit 1"]))
        #expect(shell.interval == .seconds(5) && shell.timeout == .seconds(2) && shell.retries == 7)
        #expect(shell.startPeriod == .seconds(1) && !shell.restarts)
        #expect(check(#"{"Test":["CMD","pg_isready","-q"]}"#)?.test == .command(["pg_isready", "-q"]))
        #expect(check(#"{"Test":["NONE"]}"#) == nil && check("null") == nil)
    }

    @Test(
        "skopeo's errors are translated into messages with a fix",
        arguments: [
            ("reading manifest 1 in x: manifest unknown", "has no"),
            ("unauthorized: authentication required", "--login USER"),
            ("no image found in manifest list for architecture amd64", "this host's architecture"),
            ("write /x: no space left on device", "mesh image remove"),
            ("dial tcp: lookup r.example: no such host", "cannot resolve"),
            ("toomanyrequests: You have reached your pull rate limit", "log in"),
            (
                "pinging: Get \\\"https://r/v2/\\\": dial tcp 1.2.3.4:443: connect: connection refused",
                "connection refused"
            ),
            ("reading manifest 1 in r.example/x: StatusCode: 404, <html>", "has no"),
            ("reading blob sha256:a404b: read tcp 10.0.0.2:40412: connection reset by peer", "try again"),
            ("initializing source docker://r.example/x509-exporter:1: i/o timeout", "try again"),
            ("reading manifest 1 in r.example/access-denied: manifest unknown", "has no"),
            ("something new: with a cause", "something new: with a cause"),
        ])
    func troubles(said: String, expected: String) throws {
        let source = ImageSource(of: try ContainerImageName(parsing: "r.example/x:1"))
        let line = "time=\"2026-01-01T00:00:00Z\" level=fatal msg=\"\(said)\"\n"
        let failure = "\(ImageToolErrorTranslator.commandError(fromToolOutput: line, source: source))"
        #expect(failure.contains(expected), "\(failure)")
        #expect(!failure.contains("level=fatal"), "\(failure)")
    }

    @Test(
        "Base64 is that of RFC 4648",
        arguments: [
            ("", ""), ("f", "Zg=="), ("fo", "Zm8="), ("foo", "Zm9v"), ("foobar", "Zm9vYmFy"),
            ("\u{FF}\u{FE}", "w7/Dvg=="),
        ])
    func base64(text: String, expected: String) {
        #expect(Base64.encode(Array(text.utf8)) == expected)
    }

    @Test("an image is found by any spelling of its name, and by the beginning of its digest")
    func finding() throws {
        var web = StoredImage(
            name: "docker.io/library/web:latest", digest: "sha256:" + String(repeating: "ab", count: 32))
        var other = web
        other.name = "docker.io/library/other:1"
        web.bytes = 1
        for text in ["web", "web:latest", "docker.io/library/web"] {
            #expect(try ImageRemove.matchingImages(text, in: [web, other]) == [web], "\(text)")
        }
        #expect(try ImageRemove.matchingImages("ababab", in: [web, other]).count == 2)
        let error = #expect(throws: CommandError.self) {
            try ImageRemove.matchingImages("weeb:latest", in: [web, other])
        }
        #expect(error?.fix.contains("web:latest") == true, "\(String(describing: error))")
    }
}
