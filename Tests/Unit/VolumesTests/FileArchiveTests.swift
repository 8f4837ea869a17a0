import Foundation
import Glibc
import Primitives
import SeededInput
import Testing
import Workloads

@testable import Volumes

@Suite("Archives of project files")
struct FileArchiveTests {
    private func withDirectory(_ body: (String) throws -> Void) throws {
        let path = NSTemporaryDirectory() + "/archive-\(UUID())"
        try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: true)
        defer { try? FileManager.default.removeItem(atPath: path) }
        try body(path)
    }

    private let entries: [FileArchive.Entry] = [
        .init(path: "a", kind: .directory, mode: 0o755),
        .init(path: "a/ü x", kind: .file, mode: 0o644, content: [0, 255]),
        .init(path: "link", kind: .link, mode: 0o755, content: Array("/etc".utf8)),
        .init(path: "run", kind: .file, mode: 0o700),
    ]

    @Test("a written tree packs to the same bytes, whatever its times and write permissions are")
    func roundTrip() throws {
        try withDirectory { top in
            try FileArchive.extract(entries, into: top)
            chmod(top + "/a/ü x", 0o666)
            try "A=1".write(
                toFile: "\(top)/\(FileArchive.exportedVariablesName)", atomically: false, encoding: .utf8)
            #expect(try FileArchive(directory: top).encoded() == FileArchive(entries).encoded())
            mkfifo(top + "/a/pipe", 0o600)
            #expect(FileArchive.archivingProblem(in: top) == "a/pipe in it is a socket, a pipe or a device")
        }
    }

    @Test("a directory travels at its limits, and not one past them")
    func limits() throws {
        try withDirectory { top in
            for number in 0..<Limits.projectFilesMaximum { close(creat("\(top)/\(number)", 0o644)) }
            truncate(top + "/0", off_t(Limits.projectBytesMaximum))
            #expect(FileArchive.archivingProblem(in: top) == nil)
            truncate(top + "/1", 1)
            #expect(FileArchive.archivingProblem(in: top) == "it has more than 64 MiB")
            truncate(top + "/1", 0)
            close(creat(top + "/more", 0o644))
            #expect(FileArchive.archivingProblem(in: top) == "it has more than 10000 files")
        }
    }

    @Test("an archive names nothing outside of its top, and nothing is written through its links")
    func staysInside() throws {
        for path in ["..", "a/../../b", "/etc/x", "", "a//b", "a/\0"] {
            #expect(
                (try? FileArchive(
                    canonical: FileArchive([.init(path: path, kind: .file, mode: 0o644)]).encoded())) == nil,
                "\(path)")
        }
        try withDirectory { outside in
            try withDirectory { top in
                let link = FileArchive.Entry(
                    path: "out", kind: .link, mode: 0o755, content: Array(outside.utf8))
                try FileArchive.extract(
                    [
                        link, .init(path: "out/file", kind: .file, mode: 0o644),
                        .init(path: "out/link", kind: .link, mode: 0, content: [97]),
                    ], into: top)
                #expect(try FileManager.default.contentsOfDirectory(atPath: outside).isEmpty)
            }
        }
    }

    @Test("no damage to an archive ends its reader")
    func mutations() throws {
        let property: Mutations.Property = (
            "file-archive",
            { bytes in
                guard let archive = try? FileArchive(canonical: bytes) else { return }
                precondition((try? FileArchive(canonical: archive.encoded())) == archive)
            }
        )
        try Mutations.check(
            "file-archive", of: [property],
            from: [FileArchive(entries, source: FileArchive.ApplyCommandMetadata()).encoded()])
    }
}
