import SeededInput
import Testing
import Workloads

@testable import HostClient
@testable import HostSupport
@testable import Inspection
@testable import MeshCommand

@Suite("Which lines of which logs are meant")
struct LogSelectionTests {
    private func names(_ words: String...) throws -> LogArgumentResolver {
        try LogArgumentResolver(
            words, here: ["shop/web", "default/own", "mesh/hosts"],
            shared: ["shop/web", "shop/db", "blog/db", "blog/web"]
        ) {
            $0 == "compose.yaml" ? ["shop/web", "shop/db"] : []
        }
    }

    @Test("logs can be selected by name, instance, project, pattern or compose file")
    func arguments() throws {
        #expect(try names("web").patterns == ["shop/web"] && !names("web").isGroup && !names("web").isHere)
        #expect(try names("own").isHere && names("hosts").isHere)
        #expect(try names("shop/db.2").patterns == ["shop/db.2"])
        #expect(try names("blog").patterns == ["blog/*"] && names("blog").isGroup)
        #expect(try names("w*").patterns == ["*/w*"] && names("w*").isGroup)
        #expect(try names("compose.yaml").patterns == ["shop/web", "shop/db"])
        #expect(try !names().patterns.contains("mesh/hosts") && names().patterns.count == 5)
        #expect(throws: CommandError.self) { try names("db") }
    }

    @Test("the quick search never hides a line that the expression matches")
    func needles() {
        var random = SeededNumbers(state: 40)
        let pieces = [
            "a", "b", "ab", "ba", ".", "*", "+", "?", "|", "(", ")", "[ab]", "[^a]", "[]a]", "{2}", "{0,1}",
            "^", "$", "\\.", "\\w", "é",
        ]
        var matched = 0
        for _ in 0..<3_000 {
            let pattern = (0..<Int.random(in: 1...6, using: &random)).map { _ in
                pieces.randomElement(using: &random)!
            }.joined()
            guard let filter = try? LogFilter(pattern, ignoresCase: false), !filter.needles.isEmpty else {
                continue
            }
            for _ in 0..<10 {
                let line = (0..<Int.random(in: 0...6, using: &random)).flatMap { _ in
                    ["a", "b", ".", "]", "é"].randomElement(using: &random)!.utf8
                }
                guard filter.matches(line[...]) else { continue }
                matched += 1
                #expect(filter.needles.contains { line.firstRange(of: $0) != nil }, "\(pattern)")
            }
        }
        #expect(matched > 500)
        #expect(
            LogFilter.requiredSubstrings(of: Array("error|time(d )?out".utf8)) == [
                Array("error".utf8), Array("time".utf8),
            ])
    }

    @Test("after a break a host's lines go on where they ended, none twice")
    func resumption() {
        func entries(_ lines: String...) -> ArraySlice<UInt8> {
            ArraySlice(
                lines.map { "0 2026-03-01T12:00:0\($0.prefix(1)).000Z stdout F \($0)\n" }.joined().utf8)
        }
        let stream = HostLogQueue("b")
        stream.origins = [0]
        stream.add(entries: entries("1a", "2a", "2b"))
        let rest = stream.prepareToResume(LogSelection(patterns: ["*/*"], last: 3))
        #expect(rest.last == nil && rest.since == "2026-03-01T12:00:02.000Z")
        stream.origins = [0]
        stream.add(entries: entries("2a", "2b", "2c", "3a"))
        #expect(
            stream.lines.map { String(decoding: $0.line.text, as: UTF8.self) } == [
                "1a", "2a", "2b", "2c", "3a",
            ])
    }

    @Test("mutated log queries, reports and lines from another host cause no crash")
    func mutations() {
        var random = SeededNumbers(state: 41)
        let query = HostToHostQuery(
            kind: .logs, name: "web", details: LogSelection(patterns: ["a/*"], last: 9).json
        ).encoded
        let edges = Array(
            #"{"edges":[{"from":"a","to":"b","port":1,"caller":[9223372036854775807,1]}],"omitted":1}"#.utf8)
        let lines = Array("0 2026-03-01T12:00:01.000Z stdout F text\n".utf8)
        var understood = 0
        for _ in 0..<1_000 {
            func changed(_ bytes: [UInt8]) -> [UInt8] {
                var bytes = bytes
                bytes[Int.random(in: bytes.indices, using: &random)] = Array("09-\" \n[".utf8).randomElement(
                    using: &random)!
                return bytes
            }
            if (try? LogSelection(try HostToHostQuery(changed(query)).details)) != nil { understood += 1 }
            var table = ConnectionEdgeTable()
            for _ in 0..<2 { table.merge(report: JSON(parsing: changed(edges)) ?? .null) }
            #expect(table.sorted.allSatisfy { $0.flows >= 0 })
            HostLogQueue("b").add(entries: changed(lines)[...])
        }
        #expect(understood > 100)
    }
}
