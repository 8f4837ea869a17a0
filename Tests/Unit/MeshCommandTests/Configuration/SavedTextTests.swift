import Identity
import SidecarProtocol
import Testing
import Workloads

@testable import ConfigFiles
@testable import HostSupport
@testable import MeshCommand

struct SavedEncoding: CustomTestStringConvertible, Sendable {
    let testDescription: String
    let encode: @Sendable (String) -> [UInt8]
}

/// Files as editors, other systems and web pages leave them.
@Suite struct SavedTextTests {
    private static let workload: String = """
        mesh: 1
        workload: web
        version: "1\u{A0}b"
        calls: [db, cache:6379]
        accepts:
          - client

        """
    private static let policy: String = "mesh-policy: 1\nmode: audit\nrules:\n  - deny: {from: guest/*}\n"
    private static let node: String = "mesh: 1\nseeds:\n  - node-b.example.com:7400\n"

    private static func units<Unit: FixedWidthInteger>(_ units: [Unit]) -> [UInt8] {
        units.flatMap { unit in withUnsafeBytes(of: unit) { Array($0) } }
    }

    static let encodings: [SavedEncoding] = [
        SavedEncoding(testDescription: "UTF-8 with a mark") { Array("\u{FEFF}\($0)".utf8) },
        SavedEncoding(testDescription: "UTF-16 of Windows") {
            units("\u{FEFF}\($0)".utf16.map(\.littleEndian))
        },
        SavedEncoding(testDescription: "UTF-16, big end first") {
            units("\u{FEFF}\($0)".utf16.map(\.bigEndian))
        },
        SavedEncoding(testDescription: "UTF-16 without a mark") { units($0.utf16.map(\.littleEndian)) },
        SavedEncoding(testDescription: "UTF-16, big end first, without a mark") {
            units($0.utf16.map(\.bigEndian))
        },
        SavedEncoding(testDescription: "UTF-32") {
            units("\u{FEFF}\($0)".unicodeScalars.map(\.value.littleEndian))
        },
        SavedEncoding(testDescription: "lines that end in CR LF") {
            Array($0.replacing("\n", with: "\r\n").utf8)
        },
    ]

    @Test("each encoding of a file reads the same, of a workload, a policy and a node", arguments: encodings)
    func encoded(_ encoding: SavedEncoding) throws {
        let workload = try ConfigurationCompiler.compile(encoding.encode(Self.workload), file: "w")
            .configuration
        #expect(workload.version == "1\u{A0}b")
        #expect(workload.calls.map(\.spelling) == ["default/db", "default/cache:6379"])
        let policy = try PolicyCompiler.compile(
            encoding.encode(Self.policy), file: "p", at: PolicyCompilerTests.now)
        #expect(policy.mode == .audit && policy.rules.count == 1)
        let node = try NodeConfigurationCompiler.compile(encoding.encode(Self.node), file: "n")
        #expect(node.seeds == ["node-b.example.com:7400"])
    }

    @Test("text that begins as UTF-16 and doesn't go on as such is refused by that name")
    func halfUTF16() throws {
        let bytes = Self.encodings[1].encode(Self.workload).dropLast()
        let failure = #expect(throws: ConfigurationFailure.self) {
            try ConfigurationCompiler.compile(Array(bytes), file: "w")
        }
        #expect(failure?.description.contains("starts as UTF-16, but is not valid") == true)
    }

    @Test(
        "spaces of another kind between the parts of a file are spaces",
        arguments: ["\u{A0}", "\u{202F}", "\u{2003}", "\u{3000}", "\u{200B} "])
    func foreignSpaces(_ space: String) throws {
        let text = """
            mesh:\(space)1
            workload:\(space)web
            version: "a:\(space)b"
            calls: [db,\(space)cache]
            accepts:
            \(space) - client
            command: [echo,\(space)hello]
            """
        let read = try ConfigurationCompiler.compile(Array(text.utf8), file: "w").configuration
        #expect(read.workload.description == "default/web")
        #expect(read.calls.map(\.target.local?.name) == ["db", "cache"])
        #expect(read.accepts.map(\.from.description) == ["default/client"])
        #expect(read.command == ["echo", "hello"])
    }

    @Test("in a file that can be read as it is, a text keeps its no-break space")
    func keptSpaces() throws {
        let text = "mesh: 1\nworkload: web\nversion: \"a:\u{A0}b\"\ncommand: [echo, \"\u{A0}\", a\u{A0}b]\n"
        let compiled = try ConfigurationCompiler.compile(Array(text.utf8), file: "w")
        #expect(compiled.configuration.version == "a:\u{A0}b")
        #expect(compiled.configuration.command == ["echo", "\u{A0}", "a\u{A0}b"])
        #expect(compiled.notes.map(\.line) == [3, 4, 4])
    }

    @Test("the fences of a copied block are named", arguments: ["```yaml\n", ""])
    func fences(_ start: String) {
        let text = start + Self.workload + "```\n"
        let failure = #expect(throws: ConfigurationFailure.self) {
            try ConfigurationCompiler.compile(Array(text.utf8), file: "w")
        }
        #expect(failure?.description.contains("a Markdown code fence (```)") == true)
        #expect(failure?.description.contains("remove the ``` lines") == true)
    }
}
