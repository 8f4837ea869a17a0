import Primitives
import Testing
import Workloads

@testable import Applications

/// Variables, files of variables, and commands of one text.
@Suite struct ComposeTextTests {
    private static let variables = ["SET": "v", "EMPTY": "", "OTHER": "o"]

    private func expand(_ text: String) throws(ConfigurationError) -> String {
        try VariableInterpolator(value: { ComposeTextTests.variables[$0] }, missed: { _ in }).expand(text)
    }

    @Test(
        "each form of a variable is replaced as compose does",
        arguments: [
            ("$SET ${SET}", "v v"), ("${NO:-d} ${NO-d} ${EMPTY:-d} ${EMPTY-d}|", "d d d |"),
            ("${SET:+r} ${SET+r} ${EMPTY:+r}${EMPTY+r}${NO+r}", "r r r"), ("$$SET $${SET}", "$SET ${SET}"),
            ("${NO:-${SET}-${NO:-x}}", "v-x"), ("${NO:-a:b/c?d=e}", "a:b/c?d=e"), ("${NO:-{}}", "{}"),
            ("a${NO}b$NO", "ab"), ("${SET:?why}", "v"), ("100%", "100%"),
            ("^a$ $(date) $1 $", "^a$ $(date) $1 $"), ("${SET:-{\"a\":{\"b\":1}}}!", "v!"),
            ("${NO:-{\"a\":1}} ${SET}", "{\"a\":1} v"),
        ])
    func forms(text: String, expanded: String) throws {
        #expect(try expand(text) == expanded)
    }

    @Test(
        "a malformed variable reference is refused",
        arguments: ["${", "${}", "${A B}", "${1}", "${SET!}"])
    func refusals(text: String) {
        #expect(throws: ConfigurationError.self) { try expand(text) }
    }

    @Test("a variable that has to be set says its message")
    func required() {
        let error = #expect(throws: ConfigurationError.self) { try expand("${NO:?a name}") }
        #expect(error?.what == "the variable NO must be set: a name")
        #expect(throws: ConfigurationError.self) { try expand("${EMPTY:?}") }
    }

    @Test("the nesting depth and the expanded size of variables are limited")
    func depth() throws {
        func nested(_ depth: Int) -> String {
            String(repeating: "${NO:-", count: depth) + "x" + String(repeating: "}", count: depth)
        }
        #expect(try expand(nested(Limits.composeNestingMaximum)) == "x")
        #expect(throws: ConfigurationError.self) { try expand(nested(Limits.composeNestingMaximum + 1)) }
        let long = String(repeating: "x", count: Limits.composeTextBytesMaximum)
        let interpolation = VariableInterpolator(value: { _ in long }, missed: { _ in })
        #expect(try interpolation.expand("$A").utf8.count == long.utf8.count)
        #expect(throws: ConfigurationError.self) { try interpolation.expand("x$A") }
    }

    @Test("files of variables are read with quotes, comments and variables")
    func dotEnv() throws {
        let text = """
            # what runs
            A=1
            export B = two words # not this
            C="x \\"y\\"\\n$A"
            D='$A # b'

            E=a#b
            F: yaml
            G="two
            lines"
            H
            I=pa$$word
            J=
            """
        let read = try DotEnv.parse(text, outer: { _ in nil })
        #expect(
            read.map { "\($0.name)=\($0.value ?? "?")" } == [
                "A=1", "B=two words", "C=x \"y\"\n1", "D=$A # b", "E=a#b", "F=yaml", "G=two\nlines", "H=?",
                "I=pa$word", "J=",
            ])
        #expect(try DotEnv.parse("A=\"$B\"", isRaw: true, outer: { _ in nil }).first?.value == "\"$B\"")
        let error = #expect(throws: FileLineDiagnostic.self) {
            try DotEnv.parse("A=1\nB=\"x\n", outer: { _ in nil })
        }
        #expect(error?.line == 2)
    }

    @Test(
        "a value keeps its # and its quotes",
        arguments: [
            ("A=#s3cret", "#s3cret"), ("A= # note", ""), (#"A='It\'s \\ on'"#, #"It's \\ on"#),
            (#"A="\'\a\0101""#, "\\'\u{7}A"), ("A=a\t#b #c", "a\t#b"), ("A=\"x\"# note", "x"),
        ])
    func values(line: String, value: String) throws {
        #expect(try DotEnv.parse(line, outer: { _ in nil }).map(\.value) == [value])
    }

    @Test("a value that goes on behind its closing quote is refused")
    func behindQuote() {
        let error = #expect(throws: FileLineDiagnostic.self) {
            try DotEnv.parse(#"A="x" "y""#, outer: { _ in nil })
        }
        #expect(error?.error.what == #"unexpected "y" after a closing quote"#)
    }

    @Test(
        "a command of one text is split as docker compose does",
        arguments: [
            ("a b  c", ["a", "b", "c"]), ("a 'b c' \"d \\\" e\"", ["a", "b c", "d \" e"]),
            ("a\\ b ''", ["a b", ""]),
            ("sh -c \"x && y\"", ["sh", "-c", "x && y"]), ("--a=\"b c\"", ["--a=b c"]), ("", []),
            ("\"a\\nb\\.\" 'c\\n'", ["a\nb.", "c\\n"]), ("$(a b) `c d`", ["$(a b)", "`c d`"]),
        ])
    func words(text: String, words: [String]) { #expect(ComposeCommandSplitter.split(text) == words) }

    @Test("a quote that is never closed splits nothing")
    func openQuote() {
        #expect(ComposeCommandSplitter.split("a 'b") == nil && ComposeCommandSplitter.split("a \\") == nil)
    }
}
