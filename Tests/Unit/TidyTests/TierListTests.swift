import Foundation
import Testing

/// Scripts/test chooses tests by these lists. A test that is renamed would otherwise change its tier unnoticed.
@Suite("The lists of tiers")
struct TierListTests {
    @Test(
        "each line names a test that exists",
        arguments: [
            ("Tests/EndToEnd/main-promises", "Tests/EndToEnd/PromiseTests/"), ("Tests/slow-tests", "Tests/"),
            ("Tests/long-tests", "Tests/"),
        ])
    func namesExist(list: String, directory: String) throws {
        let lines: [Substring] = try #require(SourceTree.text(of: list)).split(separator: "\n")
        var filesBySuite: [Substring: [SourceTree.File]] = [:]
        for file in SourceTree.swift where file.path.hasPrefix(directory) {
            for line in file.lines where line.hasSuffix(" {") {
                let words: [Substring] = line.split { $0 == " " || $0 == ":" }
                guard let suite = words.first(where: { $0.hasSuffix("Tests") }) else { continue }
                filesBySuite[suite, default: []].append(file)
            }
        }
        for line in lines where !line.hasPrefix("#") {
            let names: [Substring] = line.split(separator: "/")
            let exists: Bool = filesBySuite[names[0], default: []].contains { file in
                names.count == 1 || file.text.contains("func \(names[1])(")
            }
            #expect(exists, "\(list): \(directory) has no test \(line)")
        }
    }
}
