import Primitives
import Testing

@testable import HostSupport
@testable import MeshCommand

@Suite("The node's config file, as commands change it")
struct NodeFileTests {
    private func added(_ text: String?, listen: [String] = [], seeds: [String] = []) throws -> String {
        let mesh = FakeMesh()
        let file = mesh.directory + "/config/node.yaml"
        if let text { _ = try mesh.write(text, to: "config/node.yaml") }
        try NodeConfigFile.add(listen: listen, seeds: seeds, to: file)
        return String(decoding: try FileContent.read(file, atMost: 9_999), as: UTF8.self)
    }

    @Test("a new node config has listen and seeds, and a comment that names the command that wrote it")
    func new() throws {
        let text = try added(nil, listen: ["[::]:7400"], seeds: ["192.0.2.7:7400"])
        #expect(text.hasPrefix("# mesh invite"))
        #expect(
            text.hasSuffix(
                "mesh: 1\nlisten: [\"[::]:7400\"]\nseeds: [\"192.0.2.7:7400\"]\ndiscover: [\"hosts\", \"lan\"]\n"
            ))
    }

    @Test("existing settings and comment lines are kept, and no entry is added twice")
    func old() throws {
        let text = """
            mesh: 1
            # Behind the router.
            seeds:
            - a.example:7400   # the first

            - b.example:7400
            advertise: 192.0.2.9:7400
            """
        let expected = """
            mesh: 1
            # Behind the router.
            seeds: ["a.example:7400", "b.example:7400", "192.0.2.7:7400"]
            advertise: 192.0.2.9:7400
            listen: ["[::]:7400"]
            discover: ["hosts", "lan"]

            """
        #expect(try added(text, listen: ["[::]:7400"], seeds: ["192.0.2.7:7400"]) == expected)
        let settled = text + "\ndiscover: hosts\n"
        #expect(try added(settled, seeds: ["b.example:7400"]) == settled)
    }

    @Test("a file in another style isn't touched, and its owner is told the lines")
    func style() throws {
        let failure = #expect(throws: CommandError.self) {
            try added("{mesh: 1, seeds: [\"a.example:7400\"]}\n", seeds: ["192.0.2.7:7400"])
        }
        #expect(failure?.fix.contains("seeds: [\"a.example:7400\", \"192.0.2.7:7400\"]") == true)
        let broken = #expect(throws: CommandError.self) { try added("mesh: 1\nsead: x\n", seeds: ["a:1"]) }
        #expect(broken?.what.contains("node.yaml:2") == true)
    }
}
