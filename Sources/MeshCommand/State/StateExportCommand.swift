import ArgumentParser
import HostSupport
import ReplicatedState
import StateFiles

struct StateExportCommand: Command {
    static let configuration = CommandConfiguration(
        commandName: "export",
        abstract: "Export a replica's state to a file.",
        discussion: """
            The replica must be stopped; the workload's other replicas may keep running. Each part of the \
            file has a checksum. Use `mesh state import` to create a replica from the file.

            Exit codes: 0 exported; 1 the state is damaged, or the file cannot be written; 2 the state does \
            not exist or is in use.
            """)

    @Argument(
        help: "A workload with one replica on this host, or a replica directory (/… or ./…).",
        completion: .workloads)
    var subject: String

    @Argument(help: "The file to write; it must not exist.", completion: .file())
    var file: String

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let slot = try StateCommandTarget(subject, in: options.directories.paths).singleReplicaDirectory()
        // Verify that the directory holds a state store before locking it. The user may have named any directory, and locking
        // creates a file in it and restricts the directory's mode.
        guard try StateVerificationReport(reading: slot).group != nil else {
            throw CommandError(
                "\(slot) contains no readable state", fix: "see `mesh state verify \(subject)`",
                exitCode: 2)
        }
        let directory: StateDirectory
        do { directory = try StateDirectory(path: slot) } catch {
            throw CommandError(error)
        }
        let contents: StateLogContents
        do {
            contents = try StateDirectoryVerifier.readContents { operation throws(DiskFailure) in
                try directory.perform(operation)
            }
        } catch {
            throw CommandError(
                "cannot export \(slot): \(error)", fix: "see `mesh state verify \(subject)`")
        }
        var writer = StateExportWriter(group: contents.group)
        for chunk in contents.chunks { writer.append(chunk: chunk) }
        for record in contents.records {
            writer.append(record: record.payload, type: record.type, sequence: record.sequence)
        }
        writer.appendEndFrame()
        let bytes = writer.takeBytes()
        try StateExportFile.write(bytes, to: file)
        let json = JSON.object([
            "file": .text(file), "bytes": .number(String(bytes.count)),
            "records": .number(String(contents.records.count)),
        ])
        let text =
            "exported the state to \(file): \(bytes.count) bytes (a snapshot in \(contents.chunks.count) parts, and "
            + "\(contents.records.count) later log records)\n"
        return CommandOutput(text: options.json ? "\(json)\n" : text)
    }
}
