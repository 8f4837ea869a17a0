import ConfigFiles
import HostSupport
import Identity
import SeededInput
import Testing
import Workloads

@testable import MeshCommand

@Suite("The names and destinations of pools")
struct PoolInputTests {
    private static let file = """
        mesh: 1
        pools:
          eu: [deploy@eu1, "ssh://eu2:2222", "root@[2001:db8::1]:22"]
          hq: hq1

        """

    private static func compile(_ text: String) throws -> [String: [String]] {
        let pools = try PoolsFile.compile(Array(text.utf8), file: "pools.yaml")
        return Dictionary(uniqueKeysWithValues: pools.map { ($0.key.description, $0.value.map(\.name)) })
    }

    @Test("a name is one label of at most 63 bytes that no generated domain can have")
    func names() {
        for text in ["eu", "eu-1", "local", String(repeating: "a", count: 63)] {
            #expect(PoolName(parsing: text) != nil)
        }
        for text in ["", "EU", "a.b", "a/b", "*", "-a", "local-1", String(repeating: "a", count: 64)] {
            #expect(PoolName(parsing: text) == nil, "\(text)")
        }
    }

    @Test("pools.yaml lists destinations in order, also with a byte order mark and Windows line ends")
    func destinations() throws {
        let expected = ["eu": ["deploy@eu1", "eu2", "root@2001:db8::1"], "hq": ["hq1"]]
        #expect(try Self.compile(Self.file) == expected)
        #expect(try Self.compile("\u{feff}" + Self.file.replacing("\n", with: "\r\n")) == expected)
    }

    @Test(
        "a mistake in pools.yaml is reported with its cause",
        arguments: [
            ("pools: {eu: a}", "schema version"), ("mesh: 1\npools: [eu]", "must map names"),
            ("mesh: 1\npools: {EU: a}", "not a valid pool name"),
            ("mesh: 1\npools: {eu: []}", "no destination"),
            ("mesh: 1\npools:\n  eu:\n", "no destination"), ("mesh: 1\npool: {eu: a}", "did you mean"),
            ("mesh: 1\npools: {eu: [-oProxyCommand=x]}", "not a valid SSH destination"),
            ("mesh: 1\npools:\n  eu: a\n  eu: b", "more than once"),
        ])
    func mistakes(text: String, cause: String) {
        let failure = #expect(throws: ConfigurationFailure.self) { try Self.compile(text) }
        #expect(failure?.description.contains(cause) == true, "\(String(describing: failure))")
    }

    @Test("--pool is read only before the command, and needs a valid name and a command")
    func option() throws {
        for words in [["--pool", "eu", "ps", "-a"], ["--pool=eu", "ps", "-a"]] {
            let parsed = try #require(try PoolSelection.parse(words))
            #expect(parsed.pool.description == "eu" && !parsed.isReceived && parsed.rest == ["ps", "-a"])
        }
        #expect(try PoolSelection.parse(["exec", "db", "zfs", "--pool", "tank"]) == nil)
        for words in [["--pool"], ["--pool", "eu"], ["--pool", "EU", "ps"], ["--pool=", "ps"]] {
            let failure = #expect(throws: CommandError.self) { try PoolSelection.parse(words) }
            #expect(failure?.exitCode == 64)
        }
    }

    @Test("no damaged pools.yaml ends the process, or gives a destination that changes in MESH_HOST")
    func mutations() throws {
        let property: Mutations.Property = (
            "pools",
            { bytes in
                for destination in ((try? PoolsFile.compile(bytes, file: "pools.yaml")) ?? [:]).values
                    .joined()
                {
                    precondition(
                        SSHDestination(parsing: destination.url) == destination
                            && !destination.name.hasPrefix("-"))
                }
            }
        )
        try Mutations.check("pools", of: [property], from: [Array(Self.file.utf8)])
    }
}
