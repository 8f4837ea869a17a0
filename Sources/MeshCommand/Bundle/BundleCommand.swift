import ArgumentParser
import Glibc
import HostSupport
import Primitives
import SystemIO

struct BundleCommand: Command {
    static let configuration = CommandConfiguration(
        commandName: "bundle",
        abstract: "Create a support bundle: an archive of configs, status and logs, without secrets.",
        discussion: """
            The bundle contains the config, status, flows, metrics and recent logs of each running workload. \
            It also contains the host's versions, the output of mesh check, the node's status and log, the \
            trust domain, and recently ended flows. Keys are never read. Values that look like secrets (a \
            password in a command line, a token in a log) are redacted and counted in MANIFEST. Names and \
            addresses are not redacted, so review the bundle before you share it.

            Exit codes: 0 written; 1 failed.
            """)

    @Option(
        name: .shortAndLong,
        help: "Write to this file (default: mesh-bundle-TIME.tar.gz in the current directory).",
        completion: .file())
    var output: String?

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let now = WallTime.currentSeconds()
        let stamp = WallTime.rfc3339(seconds: now).filter { $0.isNumber || $0 == "T" || $0 == "Z" }
        let path = output ?? "mesh-bundle-\(stamp).tar.gz"
        var content = SupportBundleContent(options.directories)
        try content.collectFiles()
        var archive = TarArchive(modified: now)
        for (name, text) in content.files {
            archive.addFile(named: "mesh-bundle/" + name, content: Array(text.utf8))
        }
        archive.addFile(named: "mesh-bundle/MANIFEST", content: Array(content.manifest(at: now).utf8))
        let bytes = archive.gzip
        try BundleCommand.write(bytes, to: path)
        if options.json {
            let json = JSON.object([
                "path": .text(path), "bytes": .number(bytes.count),
                "files": .list(content.files.map { .text($0.name) }), "redacted": .number(content.redacted),
            ])
            return CommandOutput(text: "\(json)\n")
        }
        return CommandOutput(
            text: "\(path): \(content.files.count + 1) files, \(HumanReadable.bytes(bytes.count)), "
                + "\(content.redacted) values redacted. Review it before you share it.\n")
    }

    /// Writes a new file. Fails if `path` already exists, even as a symbolic link.
    private static func write(_ bytes: [UInt8], to path: String) throws(CommandError) {
        do { try FileBytes.create(path, with: bytes, isDurable: false) } catch {
            let reason: String = errorText(error.code)
            throw error.call == "open"
                ? CommandError("cannot create \(path): \(reason)", fix: "choose another file with --output")
                : CommandError("cannot write \(path): \(reason)", fix: "free disk space")
        }
    }
}
