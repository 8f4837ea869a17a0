import Foundation
import Testing

@Suite("One reader of CBOR")
struct CBORReaderTests {
    @Test("only Primitives takes CBOR items apart by patterns")
    func noPatterns() {
        // Messages have cases named `bytes` and `text` too, but a structure begins with an array or a map.
        let patterns: [String] = ["array", "map", "unsigned"].flatMap {
            [".\($0)(let ", ".\($0)(var ", "case let .\($0)("]
        }
        for file in SourceTree.sources
        where file.moduleParts[0] != "Primitives" && !file.code.lines(holding: "CBOR").isEmpty {
            for (index, line) in file.code.lines.enumerated()
            where patterns.contains(where: { strstr(line, $0) != nil }) {
                Issue.record("\(file.path):\(index + 1): read CBOR with CBORFields")
            }
        }
    }
}
