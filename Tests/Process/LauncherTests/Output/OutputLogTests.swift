import Foundation
import Glibc
import Identity
import Primitives
import SystemIO
import Testing
import Workloads

@testable import Launcher

@Suite("What a program says, on its way to the log")
struct OutputLogTests {
    /// A directory of the test's own, gone with it.
    private final class Place {
        let paths: MeshPaths

        init() {
            var template = Array("/tmp/mesh-output.XXXXXX".utf8CString)
            let directory = mkdtemp(&template).map { String(cString: $0) } ?? "/nonexistent"
            paths = MeshPaths(runtime: directory, state: directory, config: directory, cache: directory)
        }

        deinit { try? FileManager.default.removeItem(atPath: paths.state) }

        func log(_ keeping: OutputRetention = OutputRetention()) throws -> ProgramOutputLogger {
            try ProgramOutputLogger(
                try RotatingLogFiles(try OutputLogTests.web(), keeping, in: paths, owner: geteuid()))
        }

        /// The content of the files, the oldest first.
        func files() throws -> [[UInt8]] {
            let directory = "\(paths.logDirectory(try OutputLogTests.web()))/0"
            let names = FileBytes.entryNames(inDirectory: directory).filter {
                $0.hasPrefix(MeshPaths.outputName)
            }
            return try names.sorted {
                $0.utf8.count == $1.utf8.count ? $0 > $1 : $0.utf8.count > $1.utf8.count
            }
            .map { Array(try Data(contentsOf: URL(filePath: "\(directory)/\($0)"))) }
        }

        func lines() throws -> [OutputLine] {
            try files().joined().split(separator: UInt8(ascii: "\n"), omittingEmptySubsequences: false)
                .compactMap { OutputLine(Array($0)[...]) }
        }
    }

    private static func web() throws -> WorkloadName { try WorkloadName(namespace: "default", name: "web") }

    /// The program's bytes, as its log has them.
    private static func joined(_ lines: [OutputLine], _ stream: OutputLine.Stream) -> [UInt8] {
        lines.filter { $0.stream == stream }.flatMap {
            Array($0.text) + ($0.isWhole ? [UInt8(ascii: "\n")] : [])
        }
    }

    @Test("lines, parts of lines, long ones and any bytes are kept as they are, with stream, time and end")
    func whole() throws {
        let place = Place()
        var log = try place.log()
        let long = [UInt8](repeating: UInt8(ascii: "x"), count: OutputLine.textBytesMaximum)
        for text in [
            Array("one\ntwo\n\nthr".utf8), Array("ee\n".utf8), long + [10], long + [1, 10],
            [0, 255, 13, 10, 10],
            Array("no end".utf8),
        ] {
            #expect(write(log.writers[0], text, text.count) == text.count)
            while log.copyPipeOutputToLog(streamIndex: 0) {}
        }
        #expect(write(log.writers[1], "error\n", 6) == 6)
        for writer in log.writers { close(writer) }
        log.logLaunchOutcome(.workload(waitStatus: 3 << 8, failure: nil))
        #expect(log.readers == [-1, -1])
        let lines = try place.lines()
        let expected =
            Array("one\ntwo\n\nthree\n".utf8) + long + [10] + long + [1, 10, 0, 255, 13, 10, 10]
            + Array("no end".utf8)
        #expect(Self.joined(lines, .stdout) == expected)
        #expect(Self.joined(lines, .stderr) == Array("error\n".utf8))
        #expect(lines.last?.stream == .mesh)
        #expect(lines.last.map { String(decoding: $0.text, as: UTF8.self) } == "ended with exit code 3")
        #expect(lines.allSatisfy { $0.text.count <= OutputLine.textBytesMaximum })
    }

    @Test("files stay within their size, and no more of them than wanted", arguments: [1, 3] as [UInt64])
    func rotated(files: UInt64) throws {
        let place = Place()
        let size = Limits.outputBytesMinimum
        var log = try place.log(OutputRetention(bytes: size, files: files))
        let text = Array((0..<1_000).map { "line \($0)\n" }.joined().utf8)
        for _ in 0..<40 {
            #expect(write(log.writers[0], text, text.count) == text.count)
            while log.copyPipeOutputToLog(streamIndex: 0) {}
        }
        log.logLaunchOutcome(.signal(SIGTERM))
        let content = try place.files()
        #expect(content.count == Int(files))
        #expect(content.allSatisfy { $0.count <= size && $0.last == UInt8(ascii: "\n") })
        let lines = try place.lines()
        #expect(lines.last.map { String(decoding: $0.text, as: UTF8.self) }?.contains("signal 15") == true)
        // The newest output remains, without a gap.
        #expect(Array(Self.joined(lines, .stdout).suffix(100)) == Array(text.suffix(100)))
    }

    @Test(
        "a log goes on where the last run ended, also after a crash inside an entry; its files are the user's alone"
    )
    func again() throws {
        let place = Place()
        for text in ["first\n", "second\n"] {
            var log = try place.log()
            #expect(write(log.writers[0], text, text.utf8.count) == text.utf8.count)
            log.copyPipeOutputToLog(streamIndex: 0)
            let path = "\(place.paths.logDirectory(try Self.web()))/0/\(MeshPaths.outputName)"
            let file = open(path, O_WRONLY | O_APPEND)
            _ = write(file, "2026", 4)
            close(file)
            for descriptor in log.descriptors + log.writers { close(descriptor) }
            var status = stat()
            #expect(stat(path, &status) == 0 && status.st_mode & 0o777 == 0o600)
        }
        #expect(Self.joined(try place.lines(), .stdout) == Array("first\nsecond\n".utf8))
    }
}
