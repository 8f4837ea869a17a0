import Foundation
import Testing

/// Documents that promise something name the tests that hold it.
@Suite("Tests that documents name")
struct NamedTestTests {
    /// `- `FileTests.swift`: "name of the test"`.
    private static var reference: Regex<(Substring, Substring, Substring)> {
        /^- `([A-Za-z0-9]+\.swift)`: "(.+)"$/
    }

    private static func references(in text: Substring) -> [(file: String, name: String)] {
        text.split(separator: "\n").compactMap { line in
            line.wholeMatch(of: reference).map { (String($0.output.1), String($0.output.2)) }
        }
    }

    @Test(
        "every test that a document cites exists, by file and title",
        arguments: ["Tests/THREATS.md", "Tests/CLAIMS.md", "docs/internals/nist.md"])
    func exist(path: String) throws {
        let text = try #require(SourceTree.text(of: path))
        let references = Self.references(in: text[...])
        #expect(references.count > 15, "\(path) names no tests")
        for line in text.split(separator: "\n") where line.hasPrefix("- `") && line.contains(".swift`") {
            #expect(line.wholeMatch(of: Self.reference) != nil, "\(path): \(line)")
        }
        for (file, name) in references {
            let spelled = "\"\(name)\""
            let holds = SourceTree.swift.contains { source in
                source.path.hasPrefix("Tests/") && source.parts.last == file && source.text.contains(spelled)
            }
            #expect(holds, "\(path): no test \(spelled) in a \(file)")
        }
    }

    @Test("every row of the threat model cites a test")
    func threatsAreHeld() throws {
        let text = try #require(SourceTree.text(of: "SECURITY.md"))
        let rows = text.matches(of: /(?m)^\| \*\*([^*]+)\*\*/).map { String($0.output.1) }
        #expect(rows.count > 15)
        let list = try #require(SourceTree.text(of: "Tests/THREATS.md"))
        var tests: [String: Int] = [:]
        for section in list.components(separatedBy: "\n## ").dropFirst() {
            tests[String(section.prefix { $0 != "\n" })] = Self.references(in: section[...]).count
        }
        for row in rows { #expect((tests[row] ?? 0) > 0, "Tests/THREATS.md names no test for: \(row)") }
        for title in tests.keys { #expect(rows.contains(title), "no row of the threat model: \(title)") }
    }

    @Test("each of the seven NIST tenets cites a test, and says what isn't covered")
    func tenetsAreHeld() throws {
        let text = try #require(SourceTree.text(of: "docs/internals/nist.md"))
        let sections = text.components(separatedBy: "\n## ").dropFirst()
        #expect(sections.count == 7)
        for (index, section) in sections.enumerated() {
            #expect(section.hasPrefix("\(index + 1). "))
            #expect(!Self.references(in: section[...]).isEmpty, "\(section.prefix(60))")
            #expect(section.contains("**Not covered:**"), "\(section.prefix(60))")
        }
    }
}
