import HostSupport
import Testing

@testable import MeshCommand

@Suite struct SocketCommandTests {
    @Test("a name, a full name or an id gives the path alone", arguments: ["web", "shop/web", "3f9a01c2"])
    func path(name: String) throws {
        let mesh = FakeMesh()
        mesh.start("shop/web")
        mesh.start("shop/db", instance: "aaaaaaaaaaaaaaaa")
        #expect(
            try mesh.answer("socket", name)
                == CommandOutput(text: "\(mesh.directory)/instances/3f9a01c2d4e5f607/admin.sock\n"))
    }

    @Test("several instances are an error that names them, and JSON lists them")
    func several() throws {
        let mesh = FakeMesh()
        mesh.start("shop/web")
        mesh.start("shop/web", instance: "aaaaaaaaaaaaaaaa")
        let error: CommandError? = #expect(throws: CommandError.self) { try mesh.answer("socket", "web") }
        #expect(error?.fix.contains("3f9a01c2, aaaaaaaa") == true)
        let json: JSON = try #require(
            JSON(parsing: Array(try mesh.answer("socket", "web", "--json").text.utf8)))
        let expected: [String] = ["3f9a01c2d4e5f607", "aaaaaaaaaaaaaaaa"].map {
            "\(mesh.directory)/instances/\($0)/admin.sock"
        }
        #expect(json["instances"].list.compactMap { $0["socket"].text } == expected)
    }

    @Test("a misspelt name and an ended instance are errors")
    func unknown() throws {
        let mesh = FakeMesh()
        mesh.start("shop/web")
        mesh.start("shop/db", instance: "aaaaaaaaaaaaaaaa").stop()
        let misspelt: CommandError? = #expect(throws: CommandError.self) { try mesh.answer("socket", "webb") }
        #expect(misspelt?.fix == "did you mean web?")
        #expect(throws: CommandError.self) { try mesh.answer("socket", "db") }
    }

    @Test("a path fits up to the limit, and a longer one only relative to a parent directory")
    func length() {
        let longest: String = "/run/" + String(repeating: "x", count: SocketCommand.pathBytesMaximum - 5)
        #expect(SocketCommand.shortenedPathForUnixSocket(longest, relativeTo: "/tmp") == longest)
        #expect(SocketCommand.shortenedPathForUnixSocket(longest + "x", relativeTo: "/tmp") == nil)
        #expect(SocketCommand.shortenedPathForUnixSocket(longest + "x", relativeTo: "/ru") == nil)
        #expect(
            SocketCommand.shortenedPathForUnixSocket(longest + "/admin.sock", relativeTo: longest)
                == "./admin.sock")
    }
}
