import Foundation
import Testing

/// Scripts/test chooses tests by these lists. A test that is renamed would otherwise change its tier unnoticed.
@Suite("The lists of tiers")
struct TierListTests {
    @Test(
        "each line names a test that exists",
        arguments: ["Tests/EndToEnd/main-promises", "Tests/slow-tests"])
    func namesExist(list: String) throws {
        let lines: [Substring] = try #require(SourceTree.text(of: list)).split(separator: "\n")
        var filesBySuite: [Substring: [SourceTree.File]] = [:]
        for file in SourceTree.swift where file.path.hasPrefix("Tests/") {
            for line in file.lines where line.hasSuffix("Tests {") {
                let words: [Substring] = line.split(separator: " ")
                filesBySuite[words[words.count - 2], default: []].append(file)
            }
        }
        for line in lines where !line.hasPrefix("#") {
            let names: [Substring] = line.split(separator: "/")
            let exists: Bool = filesBySuite[names[0], default: []].contains { file in
                names.count == 1 || file.text.contains("func \(names[1])(")
            }
            #expect(exists, "\(list): there is no test \(line)")
        }
    }
}
