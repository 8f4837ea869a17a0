// `mesh volume-files`: the process that reads and writes the files of volumes, with the ids that their images have.

import Glibc
import HostSupport
import Primitives
import SystemIO

package final class SnapshotWorker {
    /// A hidden subcommand.
    package static let subcommand = "volume-files"

    enum Outcome: UInt64 {
        case same, changed, late
    }

    let stream: FramedStream
    private var process: pid_t = 0

    convenience init(into store: SnapshotStore, of roots: [SnapshotRoot]) throws {
        try self.init(["scan", store.directory] + roots.flatMap { [$0.name, $0.path] }, holding: store.lock)
    }

    /// - Parameter lock: stays locked while the worker lives, even if this process is killed.
    init(_ task: [String], holding lock: Int32? = nil) throws {
        let words =
            [try ProgramSearch.installed("mesh-launch"), "--inside-ids", try ProgramSearch.installed()]
            + [SnapshotWorker.subcommand] + task
        let (own, other) = try FramedStream.pair()
        defer { close(other.descriptor) }
        stream = own
        let start = ChildProcess(
            words,
            descriptors: [
                .copy(other.descriptor, to: STDIN_FILENO),
                lock.map { .copy($0, to: STDOUT_FILENO) } ?? .null(STDOUT_FILENO),
            ])
        guard let started = start.spawn() else {
            throw CommandError(
                "\(words[0]) can't be started: \(errorText(errno))", fix: "check its permissions")
        }
        process = started
    }

    deinit {
        shutdown(stream.descriptor, Int32(SHUT_RDWR))
        close(stream.descriptor)
        if process > 0 { ChildProcess.wait(for: process) }
    }

    func pass(mapped: Set<UInt64>, until deadline: Int = .max) throws -> Outcome {
        try ask(.array([.unsigned(UInt64(deadline))] + mapped.map { CBOR.unsigned($0) }))
    }

    func save() throws { _ = try ask(.null) }

    private func ask(_ request: CBOR) throws -> Outcome {
        try? stream.send(request.encoded())
        let answer = try? CBOR(canonical: try stream.receive(atMost: 1 << 16))
        if let outcome = answer?.asUnsigned.flatMap(Outcome.init) { return outcome }
        if let fields = try? CBORFields(array: answer, count: 2), let what = fields[0]?.asText,
            let fix = fields[1]?.asText
        {
            throw CommandError(what, fix: fix)
        }
        throw CommandError("the process that reads the volume has ended", fix: "see mesh check")
    }

    // MARK: The process itself

    package static func run(_ words: [String]) -> Never {
        Confinement.log(Confinement.enterAsVolumeFiles())
        do {
            if words.count == 2, words[0] == "unpack" { try SnapshotUnpacking.run(words[1]) }
            if words.count > 2, words[0] == "scan" {
                let roots = stride(from: 3, to: words.count, by: 2).map {
                    SnapshotRoot(name: words[$0 - 1], path: words[$0])
                }
                serve(SnapshotScan(into: words[1], of: roots))
            }
            if words.first == "log" { try LiveCluster.serve(Array(words[1...])) }
            exit(0)
        } catch {
            StandardError.write(CommandError(error).what + "\n")
            exit(1)
        }
    }

    private static func serve(_ scan: SnapshotScan) {
        let stream = FramedStream(descriptor: STDIN_FILENO)
        while let request = try? CBOR(canonical: try stream.receive(atMost: 16 << 20)) {
            var answer = CBOR.unsigned(Outcome.same.rawValue)
            do {
                if let parts = request.asArray, let deadline = parts.first?.asUnsigned {
                    let mapped = Set(parts.dropFirst().compactMap(\.asUnsigned))
                    if try scan.pass(mapped: mapped, until: Int(clamping: deadline)) {
                        answer = .unsigned(Outcome.changed.rawValue)
                    }
                } else {
                    try scan.save()
                }
            } catch is SnapshotScan.Late {
                answer = .unsigned(Outcome.late.rawValue)
            } catch { answer = .array([.text(CommandError(error).what), .text(CommandError(error).fix)]) }
            try? stream.send(answer.encoded())
        }
    }
}
