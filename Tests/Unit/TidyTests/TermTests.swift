import Foundation
import Testing

/// Pages, messages and code use the terms of the table in CONTRIBUTING.md, and none that the table has retired.
@Suite("Terms")
struct TermTests {
    private struct Retired {
        let words: [String]
        let term: String
    }

    /// The table's last column, by first word. Words in parentheses also have an ordinary meaning, and aren't searched for.
    private static let retired: [String: [Retired]] = {
        let sections = (SourceTree.text(of: "CONTRIBUTING.md") ?? "").components(separatedBy: "\n## Terms\n")
        let rows = sections.dropFirst().joined().split(separator: "\n").filter { $0.hasPrefix("| **") }
        let all = rows.flatMap { row -> [Retired] in
            let cells = row.components(separatedBy: "|")
            return cells[3].prefix { $0 != "(" }.components(separatedBy: ",").map {
                Retired(words: words(of: $0), term: words(of: cells[1]).joined(separator: " "))
            }
        }
        return Dictionary(grouping: all.filter { !$0.words.isEmpty }) { $0.words[0] }
    }()

    /// The words in lower case, without `code` and --flags: released names keep their spelling.
    private static func words(of text: String) -> [String] {
        var words: [String] = []
        var word: [UInt8] = []
        var isCode = false
        for byte in Array(text.utf8) + [32] {
            let letter = byte | 32
            if (97...122).contains(letter) || byte == UInt8(ascii: "-") {
                word.append(letter)
                continue
            }
            if !isCode, !word.isEmpty { words.append(String(decoding: word, as: UTF8.self)) }
            word.removeAll(keepingCapacity: true)
            if byte == UInt8(ascii: "`") { isCode.toggle() }
        }
        return words
    }

    private static func findings(in text: String) -> [String] {
        let words = words(of: text)
        return words.indices.flatMap { index -> [String] in
            (retired[words[index]] ?? []).filter { words[index...].starts(with: $0.words) }
                .map { "\"\($0.words.joined(separator: " "))\": write \"\($0.term)\"" }
        }
    }

    /// The identifiers of a line of code, each with a space before every capital that follows a small letter or begins a word.
    private static func identifiers(in line: String) -> [String] {
        let isSmall = { (byte: UInt8) -> Bool in byte >= 97 && byte <= 122 }
        return Array(line.utf8).split { !isSmall($0 | 32) }.map { name in
            var spaced: [UInt8] = []
            for index in name.indices {
                let followsSmall = spaced.last.map(isSmall) == true
                let precedesSmall = index + 1 < name.endIndex && isSmall(name[index + 1])
                if !isSmall(name[index]), followsSmall || precedesSmall { spaced.append(32) }
                spaced.append(name[index])
            }
            return String(decoding: spaced, as: UTF8.self)
        }
    }

    @Test("a retired term is found in a part of an identifier, and in a comment of several lines")
    func findsInCode() {
        let code = SwiftCode("let isForGood = TAPFolder(renews, \"door\")  // for\n// ever, `--anew`")
        #expect(code.lines.flatMap(Self.identifiers).flatMap(Self.findings).count == 2)
        #expect(Self.findings(in: code.comments).count == 1)
    }

    /// A released flag or key keeps its spelling in a string literal, as in `.customLong("patience")`.
    @Test("identifiers and the names of Swift files use no retired term")
    func identifiers() {
        let keys = Array(Set(Self.retired.values.joined().map { $0.words.joined() }))
        for file in SourceTree.swift {
            let lines = file.code.lines + [file.path]
            // Splitting every line would take many times as long as these searches.
            let text = lines.joined(separator: "\n").lowercased()
            for key in keys where strstr(text, key) != nil {
                for line in lines where strstr(line.lowercased(), key) != nil {
                    for finding in Self.identifiers(in: line).flatMap(Self.findings) {
                        Issue.record("\(file.path): \(finding), in: \(line)")
                    }
                }
            }
        }
    }

    @Test("comments and the sentences of tests use no retired term")
    func comments() {
        for file in SourceTree.swift {
            var texts: [String] = [file.code.comments]
            for marker in ["@Test(", "@Suite("] where file.path.hasPrefix("Tests/") {
                for rest in file.text.components(separatedBy: marker).dropFirst() {
                    let arguments: Substring = rest.drop(while: \.isWhitespace)
                    guard arguments.hasPrefix("\"") else { continue }
                    let sentence: Substring = arguments.dropFirst().prefix { $0 != "\"" }
                    texts.append(String(sentence))
                }
            }
            for finding in texts.flatMap(Self.findings) {
                Issue.record("\(file.path): \(finding)")
            }
        }
    }

    @Test("a retired term is found in prose, and not in code, flags or other words")
    func finds() {
        #expect(Self.retired.count > 15)
        #expect(Self.findings(in: "The Folder is gone for\ngood.").count == 2)
        #expect(Self.findings(in: "`folder: jobs`, --patience and stylesheet are good for you").isEmpty)
        #expect(SwiftCode(#"f("a \(g("b")) c") // "d""#).literals == ["b", "a \t c"])
    }

    @Test("pages use no retired term")
    func pages() {
        // The change log quotes earlier releases.
        let exceptions = ["CHANGELOG.md"]
        for file in SourceTree.files where file.path.hasSuffix(".md") && !exceptions.contains(file.path) {
            guard file.parts.count == 1 || file.parts[0] == "docs" else { continue }
            // Without blocks of code, the names of tests, and the table itself.
            let text = file.text.components(separatedBy: "\n## Terms\n")[0].components(separatedBy: "```")
            let prose = text.enumerated().filter { $0.offset % 2 == 0 }.map(\.element).joined()
                .components(separatedBy: "\n").filter { !$0.contains("Tests.swift`: \"") }
            for finding in Self.findings(in: prose.joined(separator: "\n")) {
                Issue.record("\(file.path): \(finding)")
            }
        }
    }

    @Test("a comment begins with its subject, not with a pronoun")
    func subjects() {
        let pronouns: Set<Substring> = ["It", "Its", "One", "What", "Who", "Whoever"]
        for file in SourceTree.swift {
            var isInComment = false
            for (index, line) in file.lines.enumerated() {
                let text = line.drop { $0 == " " }
                defer { isInComment = text.hasPrefix("//") }
                guard text.hasPrefix("//"), !isInComment else { continue }
                let word = text.drop { $0 == "/" || $0 == " " }.prefix(while: \.isLetter)
                if pronouns.contains(word) { Issue.record("\(file.path):\(index + 1): name the subject") }
            }
        }
    }

    @Test("help and messages use no retired term")
    func messages() {
        // `mesh check --json` has released these as names of checks.
        let exceptions = ["runtime folder", "state folder"]
        for file in SourceTree.sources {
            // A single word is a key or a name, and `mesh/1 …` is a label from which keys are derived.
            for text in file.code.literals where text.utf8.contains(32) && !text.hasPrefix("mesh/1 ") {
                for finding in Self.findings(in: text) where !exceptions.contains(text) {
                    Issue.record("\(file.path): \(finding), in: \(text.prefix(80))")
                }
            }
        }
    }
}
