import ArgumentParser
import HostSupport
import ReplicatedState
import StateFiles

struct StateExportCommand: Command {
    static let configuration = CommandConfiguration(
        commandName: "export",
        abstract: "Write a replica's whole state into one file.",
        discussion: """
            The replica must not run meanwhile; others of the workload may. The file has a checksum for each of its \
            parts, and `mesh state import` makes a replica of it.

            Exit codes: 0 written; 1 the state is damaged, or the file can't be written; 2 there is no such state, \
            or it is in use.
            """)

    @Argument(
        help: "A workload with one replica here, or a replica's directory (/… or ./…).",
        completion: .workloads)
    var subject: String

    @Argument(help: "The file to write; it must not exist.", completion: .file())
    var file: String

    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput {
        let slot = try StateSubject(subject, in: options.directories.paths).slot()
        // Before it is locked, which leaves a file and takes the directory's mode back: it may be any directory.
        guard try StateReport(reading: slot).group != nil else {
            throw CommandError(
                "\(slot) holds no state that can be read", fix: "see `mesh state verify \(subject)`",
                exitCode: 2)
        }
        let directory: StateDirectory
        do { directory = try StateDirectory(path: slot) } catch {
            throw CommandError(error)
        }
        let contents: StateContents
        do {
            contents = try StateVerifier.contents { operation throws(DiskFailure) in
                try directory.perform(operation)
            }
        } catch {
            throw CommandError(
                "\(slot) can't be exported: \(error)", fix: "see `mesh state verify \(subject)`")
        }
        var writer = StateExportWriter(group: contents.group)
        for chunk in contents.chunks { writer.append(chunk: chunk) }
        for record in contents.records {
            writer.append(record: record.payload, type: record.type, sequence: record.sequence)
        }
        writer.end()
        let bytes = writer.take()
        try StateExportFile.write(bytes, to: file)
        let json = JSON.object([
            "file": .text(file), "bytes": .number(String(bytes.count)),
            "records": .number(String(contents.records.count)),
        ])
        let text =
            "\(file): \(bytes.count) bytes, \(contents.chunks.count) pieces of a snapshot and "
            + "\(contents.records.count) records\n"
        return CommandOutput(text: options.json ? "\(json)\n" : text)
    }
}
