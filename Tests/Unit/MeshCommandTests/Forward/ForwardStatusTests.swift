import Identity
import Testing

@testable import HostClient
@testable import HostSupport
@testable import MeshCommand

@Suite struct ForwardStatusTests {
    private let mesh = FakeMesh()

    private func failure(_ told: String) throws -> CommandError? {
        mesh.start("default/jo")
        let standing = try AdminClient.$timeout.withValue(60_000) {
            try ForwardStatus(
                try WorkloadName(namespace: "default", name: "jo"), launcher: 10, in: mesh.paths)
        }
        let port = try ForwardedPort(parsing: "db:5432", namespace: "default")
        return standing.errorFromPingResponse(
            for: port, response: try #require(JSON(parsing: Array(told.utf8))))
    }

    @Test(
        "a denied or unreachable port is refused with its reason and a fix",
        arguments: [
            (
                #"{"session":{},"verdicts":[{"port":5432,"protocol":"tcp","verdict":"deny","#
                    + #""rule":"callee: no rule in accepts"}]}"#,
                "default/jo is denied access to db:5432: no rule in accepts; add --accept jo to db"
            ),
            (
                #"{"session":{},"verdicts":[{"port":5432,"protocol":"tcp","verdict":"down","rule":"x"}]}"#,
                "nothing listens on port 5432 of db; see the output of db"
            ),
            (#"{"session":null,"announced_at":[]}"#, "db isn't running; "),
            (
                #"{"session":null,"announced_at":["192.0.2.1:1"],"problem":"timeout"}"#,
                "cannot connect to db:5432: timeout"
            ),
        ])
    func refused(told: String, text: String) throws {
        let failure = try #require(try failure(told))
        #expect(failure.description.contains(text), "\(failure)")
        #expect(failure.exitCode == (told.contains("deny") ? 3 : 1))
    }

    @Test("a permitted port causes no error")
    func permitted() throws {
        let told = #"{"session":{},"verdicts":[{"port":5432,"protocol":"tcp","verdict":"allow","rule":"x"}]}"#
        #expect(try failure(told) == nil)
    }
}
