import ArgumentParser
import Foundation
import Glibc
import Primitives
import SystemIO
import Testing
import Workloads

@testable import HostClient
@testable import HostSupport
@testable import Inspection
@testable import MeshCommand

@Suite struct OutputReadingTests {
    private let mesh = FakeMesh()

    /// An entry as the launcher writes it.
    private func entry(
        _ second: Int, _ text: String, _ stream: OutputLine.Stream = .stdout, whole: Bool = true
    )
        -> String
    {
        let time = WallTime(seconds: 1_772_368_496 + Int64(second))
        return String(decoding: OutputLine.entryPrefix(time, stream, isWhole: whole), as: UTF8.self) + text
            + "\n"
    }

    private func write(_ entries: [String], to name: String = "0/output.log") throws {
        _ = try mesh.write(entries.joined(), to: "state/logs/default/web/" + name)
    }

    private func read(
        last: Int? = nil, since: String? = nil, _ form: LogLineFormatter.OutputFormat = .text
    ) throws -> (text: String, remarks: String) {
        let directories = try LogsReport.logDirectories(of: "web", in: mesh.paths)
        var output = MergedLogReader(
            directories, last: last,
            since: try since.map { Array(try LogTime.timestampPrefix($0, now: WallTime(seconds: 0)).utf8) })
        var printer = LogLineFormatter(form)
        while let (line, directory) = output.next() {
            printer.addLogEntry(line, fromDirectoryIndex: directory)
        }
        printer.flushUnfinishedLines()
        let (text, remarks) = printer.takeFormattedOutput()
        return (String(decoding: text, as: UTF8.self), remarks)
    }

    @Test("files and instances are read in the order of their times; the last lines are those of all")
    func order() throws {
        try write([entry(1, "one"), entry(2, "two")], to: "0/output.log.1")
        try write([entry(4, "four"), entry(5, "ended with exit code 1", .mesh)])
        try write([entry(3, "three"), entry(6, "six")], to: "1/output.log")
        let all = try read()
        #expect(all.text == "one\ntwo\nthree\nfour\nsix\n")
        #expect(all.remarks == "mesh: ended with exit code 1\n")
        #expect(try read(last: 2).text == "four\nsix\n")
        #expect(try read(last: 0).text.isEmpty)
        #expect(try read(last: 99).text == all.text)
        #expect(try read(since: "2026-03-01T12:34:59Z").text == "three\nfour\nsix\n")
        #expect(try read(last: 1, since: "2026-03-01T12:34:59Z").text == "six\n")
        #expect(try read(last: 1, .timestamps).text == "2026-03-01T12:35:02.000Z six\n")
    }

    @Test("a line in parts is whole again, also where the other stream speaks in between")
    func parts() throws {
        try write([
            entry(1, "a ", whole: false), entry(1, "error", .stderr), entry(2, "line"), "torn by a crash\n",
            entry(3, "no end", whole: false),
        ])
        #expect(try read().text == "error\na line\nno end")
        let json = try read(.json).text.split(separator: "\n").compactMap { JSON(parsing: Array($0.utf8)) }
        #expect(json.map { $0["text"].text } == ["error", "a line", "no end"])
        #expect(json.map { $0["stream"].text } == ["stderr", "stdout", "stdout"])
    }

    @Test("following a log misses nothing across rotations, and reports deleted files")
    func followed() throws {
        let directory = mesh.directory + "/state/logs/default/web/0"
        try write([entry(1, "one")])
        var reader = LogDirectoryReader(try #require(LogDirectory.all(in: mesh.paths).first))
        func texts() -> [String] {
            var texts: [String] = []
            while reader.advanceToNextEntry(), let line = reader.takeCurrentEntry() {
                texts.append(String(decoding: line.text, as: UTF8.self))
            }
            return texts
        }
        #expect(texts() == ["one"])
        let file = open(directory + "/output.log", O_WRONLY | O_APPEND)
        #expect(FileBytes.write(Array(entry(2, "two").utf8), to: file))
        close(file)
        rename(directory + "/output.log", directory + "/output.log.2")
        try write([entry(3, "three")], to: "0/output.log.1")
        try write([entry(4, "four")])
        #expect(texts() == ["two", "three", "four"] && !reader.hasMissed)
        for name in FileBytes.entryNames(inDirectory: directory) { unlink("\(directory)/\(name)") }
        try write([entry(9, "nine")])
        #expect(texts() == ["nine"] && reader.hasMissed)
    }

    @Test("a workload without a log and a misspelt name each get a suggested fix")
    func missing() throws {
        try write([entry(1, "one")])
        mesh.start("default/other")
        AdminClient.$timeout.withValue(60_000) {
            for (name, fix) in [("wep", "did you mean web?"), ("other", "--log 10mb")] {
                let failure = #expect(throws: CommandError.self) {
                    try LogsReport.logDirectories(of: name, in: mesh.paths)
                }
                #expect(failure?.fix.contains(fix) == true, "\(name)")
            }
        }
        #expect(throws: (any Error).self) { try Mesh.parseAsRoot(["logs", "web", "--since", "soon"]) }
        #expect(throws: (any Error).self) { try Mesh.parseAsRoot(["logs", "web", "-n", "-1"]) }
    }
}
