import ArgumentParser
import Glibc
import HostSupport
import SystemIO

struct BundleCommand: Command {
    static let configuration = CommandConfiguration(
        commandName: "bundle",
        abstract: "Write a support bundle: configs, status and logs in one archive, without secrets.",
        discussion: """
            It holds each running workload's config, status, flows, metrics and the end of its logs, and the \
            host's versions, mesh check, the node's status and log, the trust domain, and the last ended flows. Keys \
            are never read. Values that look like secrets (a password in a command line, a \
            token in a log) are removed, and MANIFEST says how many there were. Names and addresses stay: review \
            it before you share it.

            Exit codes: 0 written; 1 it couldn't be.
            """)

    @Option(
        name: .shortAndLong,
        help: "The archive; mesh-bundle-TIME.tar.gz in this directory by default.", completion: .file())
    var output: String?

    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput {
        let now = WallClock.now()
        let stamp = WallClock.rfc3339(now).filter { $0.isNumber || $0 == "T" || $0 == "Z" }
        let path = output ?? "mesh-bundle-\(stamp).tar.gz"
        var content = BundleContent(options.directories)
        try content.gather()
        var archive = Archive(modified: now)
        for (name, text) in content.files { archive.add("mesh-bundle/" + name, Array(text.utf8)) }
        archive.add("mesh-bundle/MANIFEST", Array(content.manifest(at: now).utf8))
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
            text: "\(path): \(content.files.count + 1) files, \(Amount.bytes(bytes.count)), "
                + "\(content.redacted) values taken out. Review it before you share it.\n")
    }

    /// Never overwrites a file, nor writes through a link.
    private static func write(_ bytes: [UInt8], to path: String) throws(CommandError) {
        do { try FileBytes.create(path, with: bytes, isDurable: false) } catch {
            let reason: String = errorText(error.code)
            throw error.call == "open"
                ? CommandError("\(path) can't be made: \(reason)", fix: "give another name by --output")
                : CommandError("\(path) can't be written: \(reason)", fix: "free the disk")
        }
    }
}
