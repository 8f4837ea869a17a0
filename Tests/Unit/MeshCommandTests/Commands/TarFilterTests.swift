import SeededInput
import Testing
import Workloads

@testable import HostSupport

@Suite("The tar stream of mesh cp")
struct TarFilterTests {
    /// Returns an entry in the ustar format. `type` is its flag, such as 0 for a file, 2 for a link and 5 for a directory.
    private static func entry(
        _ type: Character, _ name: String, to target: String = "", mode: Int = 0o644, _ content: String = ""
    ) -> [UInt8] {
        var block = [UInt8](repeating: 0, count: 512)
        func put(_ text: String, _ offset: Int) {
            block.replaceSubrange(offset..<offset + text.utf8.count, with: text.utf8)
        }
        for (text, offset) in [
            (name, 0), (String(mode, radix: 8), 100), (String(content.utf8.count, radix: 8), 124),
            ("        ", 148),
            (String(type), 156), (target, 157), ("ustar\u{0}00", 257),
        ] { put(text, offset) }
        put(String(block.reduce(0) { $0 + Int($1) }, radix: 8) + "\0", 148)
        return block + content.utf8 + [UInt8](repeating: 0, count: -content.utf8.count & 511)
    }

    private static let top = entry("5", "./d/")

    private static func filtered(_ stream: [UInt8], step: Int = 700) throws -> [UInt8] {
        var options = TarFilter.Options(name: Array("d".utf8))
        options.dropsPrivileges = true
        var (filter, output) = (TarFilter(options), [UInt8]())
        let whole = stream + TarHeader.end
        for start in stride(from: 0, to: whole.count, by: step) {
            try filter.filter(whole[start...].prefix(step), into: &output)
        }
        return try output + filter.finish()
    }

    @Test(
        "an entry outside the requested name, or behind a link, is refused",
        arguments: [
            entry("0", "./compose.yaml"), entry("0", "d/../x"), entry("0", "/d/x"), entry("0", "dd"),
            entry("0", "d/missing/x"), entry("1", "d/x", to: "compose.yaml"), entry("2", "d", to: "/"),
            entry("2", "d/l", to: "/etc") + entry("0", "d/l/x"),
            entry("2", "d/l", to: "/etc") + entry("5", "d/l/"),
            entry("2", "d/l", to: "/etc/passwd") + entry("0", "d/l"),
            entry("2", "d/l", to: "/etc") + entry("1", "d/x", to: "d/l/passwd"),
            entry("L", "././@LongLink", "compose.yaml") + entry("0", "d/x"),
            entry("x", "pax", "21 path=compose.yaml\n") + entry("0", "d/x"),
            entry("x", "pax", "9 size=0\n")
                + entry("0", "d/x", String(decoding: entry("0", "e"), as: UTF8.self)),
            entry("S", "d/x"), [UInt8](repeating: 65, count: 512),
        ])
    func refusals(entries: [UInt8]) {
        #expect(throws: TarFilter.Refusal.self) { try Self.filtered(Self.top + entries) }
    }

    private static let tree =
        top + entry("0", "d/f", mode: 0o4755, "text") + entry("1", "d/h", to: "d/f") + entry("3", "d/null")
        + entry("L", "././@LongLink", "d/" + String(repeating: "n", count: 200))
        + entry("2", "cut", to: "../f")

    @Test("a tree passes in pieces of any size, without devices and set-id bits")
    func passes() throws {
        let output = try Self.filtered(Self.tree)
        #expect(try Self.filtered(Self.tree, step: 1) == output && Self.filtered(output) == output)
        #expect(try TarHeader(Array(output[512...]))?.mode == 0o755)
        let text = String(decoding: output, as: UTF8.self)
        #expect(text.contains("./d/" + String(repeating: "n", count: 200)) && !text.contains("null"))
    }

    @Test("an extension header may have 1 MiB", arguments: [0, 1])
    func limit(excess: Int) {
        let header = Self.entry(
            "g", "pax", String(repeating: "x", count: TarHeader.extensionBytesMaximum + excess))
        #expect(((try? Self.filtered(header + Self.top, step: 1 << 16)) != nil) == (excess == 0))
    }

    @Test("whatever passes once passes again unchanged")
    func mutations() throws {
        let stable: Mutations.Property = (
            "tar",
            { bytes in
                // A right checksum lets the change reach the rest of the parser.
                var stream = bytes
                for start in stride(from: 0, through: stream.count - 512, by: 512)
                where stream[start + 257] == 0x75 {
                    stream.replaceSubrange(start + 148..<start + 156, with: "        ".utf8)
                    let sum = String(stream[start..<start + 512].reduce(0) { $0 + Int($1) }, radix: 8) + "\0"
                    stream.replaceSubrange(start + 148..<start + 148 + sum.utf8.count, with: sum.utf8)
                }
                guard let output = try? Self.filtered(stream) else { return }
                #expect((try? Self.filtered(output)) == output)
            }
        )
        let seeds = [Self.tree, Self.top + Self.entry("x", "pax", "12 path=d/p\n") + Self.entry("0", "x")]
        try Mutations.check("tar", of: [stable], from: seeds, rounds: Mutations.rounds / 20)
    }
}
