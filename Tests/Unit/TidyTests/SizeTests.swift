import Foundation
import Testing

@Suite("Sizes and leftovers")
struct SizeTests {
    @Test("a Swift file has at most 500 lines")
    func filesAreShort() {
        var long: [String] = []
        for file in SourceTree.swift {
            #expect(file.lineCount <= 500, "\(file.path) has \(file.lineCount) lines: split it")
            if file.lineCount > 300 { long.append("  \(file.lineCount) \(file.path)") }
        }
        // Not a failure: 300 is what a reader holds at once, and where to look for the next split.
        if !long.isEmpty { print("notice: files of more than 300 lines:\n" + long.joined(separator: "\n")) }
    }

    @Test("a function has at most 70 lines")
    func functionsAreShort() {
        for file in SourceTree.swift {
            for (line, length) in file.code.functions {
                #expect(length <= 70, "\(file.path):\(line): the function has \(length) lines")
            }
        }
    }

    @Test("nothing is left unfinished", arguments: ["TO" + "DO", "FIX" + "ME", "XX" + "X"])
    func nothingIsUnfinished(word: String) {
        for file in SourceTree.files where !file.path.contains("/Vectors/") {
            for (index, line) in file.lines.enumerated() where line.contains(word) {
                // Whole words: the template of mkdtemp has six letters of that kind.
                let words = line.split(whereSeparator: { !$0.isLetter })
                if words.contains(where: { $0 == word }) {
                    Issue.record("\(file.path):\(index + 1): \(word)")
                }
            }
        }
    }

    @Test("no two modules have a type of the same name")
    func namesAreSingle() {
        var places: [String: [String]] = [:]
        for file in SourceTree.swift where file.path.hasPrefix("Sources/") {
            for line in file.lines where line.first?.isLetter == true {
                let words = line.split { !$0.isLetter && !$0.isNumber }.drop {
                    $0 == "package" || $0 == "final"
                }
                guard let kind = words.first, ["struct", "class", "enum"].contains(kind),
                    let name = words.dropFirst().first
                else { continue }
                places[String(name), default: []].append(file.path)
            }
        }
        #expect(places.count > 500)
        for (name, paths) in places { #expect(paths.count == 1, "\(name): \(paths)") }
    }

    @Test("every constant in Limits is used in the sources")
    func limitsAreKept() throws {
        // Wherever `Limits` is extended, up to the brace that ends it.
        let limits = SourceTree.sources.flatMap {
            $0.text.matches(of: /(?ms)^(?:package enum|extension) Limits \{.*?^\}/).map(\.output)
        }
        let names = limits.flatMap {
            $0.matches(of: /static let ([A-Za-z0-9]+)/).map { String($0.output.1) }
        }
        #expect(names.count > 200)
        let used = words(below: "Sources/")
        let tested = words(below: "Tests/")
        for name in names { #expect(used.contains(name), "Limits.\(name) limits nothing") }
        // Not a failure: a test may reach a limit without naming it.
        let untested = names.filter { !tested.contains($0) }
        if !untested.isEmpty {
            print("notice: limits that no test names: " + untested.joined(separator: ", "))
        }
    }

    /// All words of a directory's Swift files, but for those that a `static let` declares.
    private func words(below directory: String) -> Set<String> {
        var words: Set<String> = []
        for file in SourceTree.swift where file.path.hasPrefix(directory) {
            let parts = file.text.utf8.split { byte in
                !(UInt8(ascii: "a")...UInt8(ascii: "z")).contains(byte | 32)
                    && !(UInt8(ascii: "0")...UInt8(ascii: "9")).contains(byte)
            }
            var before: (String, String) = ("", "")
            for part in parts {
                let word = String(Substring(part))
                if before != ("static", "let") { words.insert(word) }
                before = (before.1, word)
            }
        }
        return words
    }

    @Test("no function is a fatalError stub")
    func noStubs() {
        let stubs = ["fatal" + "Error(\"un", "fatal" + "Error(\"not", "fatal" + "Error(\"TO"]
        for file in SourceTree.swift {
            for (index, line) in file.lines.enumerated() where stubs.contains(where: { line.contains($0) }) {
                Issue.record("\(file.path):\(index + 1): \(line)")
            }
        }
    }

    @Test("names are the field's, never Manager, Helper or Utils")
    func namesSayWhatTheyAre() {
        let vague = ["Manager", "Helper", "Helpers", "Utils", "Utility", "Impl", "Common", "Misc"]
        for file in SourceTree.sources {
            for part in file.parts {
                let stem = part.split(separator: ".").first.map(String.init) ?? part
                #expect(!vague.contains { stem.hasSuffix($0) }, "\(file.path): `\(stem)` says nothing")
            }
        }
    }

    @Test("no path of one machine stands in the tree")
    func noMachinePaths() {
        let home = SourceTree.root.path(percentEncoded: false)
        let forbidden = [home, "/" + "home/", "/" + "root/", "/" + "Users/", "/" + "work/"]
        // The users of the tests and of the start pages have homes.
        let lawful = ["/" + "home/mesh-test", "/" + "home/user"]
        for file in SourceTree.files where forbidden.contains(where: { strstr(file.text, $0) != nil }) {
            for (index, line) in file.lines.enumerated() {
                for path in forbidden
                where line.contains(path) && !lawful.contains(where: { line.contains($0) }) {
                    Issue.record("\(file.path):\(index + 1): \(path)")
                }
            }
        }
    }
}
