import Primitives
import Testing

@testable import Launcher

@Suite("The reported form of a command")
struct ReportedCommandTests {
    @Test("a command is reported in full up to the limit, and as a prefix and hash beyond it")
    func limit() {
        let longest = String(repeating: "a", count: Limits.toldCommandBytesMaximum - 3)
        #expect(CommandLineAbbreviator.abbreviate([OSString("x"), OSString(longest)]) == ["x", longest])
        let told = CommandLineAbbreviator.abbreviate([OSString("x"), OSString(longest + "b")])
        #expect(told.count == 3 && told[0] == "x" && told[2].contains("2 words"))
        #expect(told.joined().utf8.count < Limits.toldCommandBeginningBytes + 200)
        #expect(told != CommandLineAbbreviator.abbreviate([OSString("x"), OSString(longest + "c")]))
    }

    @Test("commands that differ in bytes that aren't text are told apart")
    func otherBytes() {
        let told = [0xE9, 0xE8].map {
            CommandLineAbbreviator.abbreviate([OSString("cat"), OSString([0x61, $0])])
        }
        #expect(told[0] != told[1])
        #expect(told[0].prefix(2) == ["cat", "a\u{FFFD}"])
    }
}
