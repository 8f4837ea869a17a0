import Primitives
import Testing

@testable import Launcher

@Suite("The reported form of a command")
struct ReportedCommandTests {
    @Test("a command is reported in full up to the limit, and as a prefix and hash beyond it")
    func limit() {
        let longest = String(repeating: "a", count: Limits.toldCommandBytesMaximum - 3)
        #expect(ReportedCommand.abbreviate([SystemText("x"), SystemText(longest)]) == ["x", longest])
        let told = ReportedCommand.abbreviate([SystemText("x"), SystemText(longest + "b")])
        #expect(told.count == 3 && told[0] == "x" && told[2].contains("2 words"))
        #expect(told.joined().utf8.count < Limits.toldCommandBeginningBytes + 200)
        #expect(told != ReportedCommand.abbreviate([SystemText("x"), SystemText(longest + "c")]))
    }

    @Test("commands that differ in bytes that aren't text are told apart")
    func otherBytes() {
        let told = [0xE9, 0xE8].map {
            ReportedCommand.abbreviate([SystemText("cat"), SystemText([0x61, $0])])
        }
        #expect(told[0] != told[1])
        #expect(told[0].prefix(2) == ["cat", "a\u{FFFD}"])
    }
}
