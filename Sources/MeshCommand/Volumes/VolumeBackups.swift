import AgentLogic
import ArgumentParser
import HostSupport
import Primitives
import SystemIO
import Volumes

struct VolumeBackups: Command {
    static let configuration = CommandConfiguration(
        commandName: "backups", abstract: "List the scheduled backups of a project or a volume.",
        discussion: """
            The oldest backup comes first, and * marks those that mesh volume restore --backup uses by default. \
            Restore another one with --at ID. If the project isn't deployed, specify the location, and set \
            RESTIC_PASSWORD to its key.

            Exit codes: 0 success; 1 the backups cannot be read.
            """)

    @Argument(help: "A project's name, NAMESPACE/NAME, or a bind mount path such as ./data.") var subject:
        String
    @Argument(help: "A location that overrides the one in the service's file.", completion: .file())
    var location: String?
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let backups = try ProjectBackups(of: subject, from: location, options.directories.paths)
        let newest = Set(backups.backupsToRestore(matching: .newest).map(\.backup))
        guard !options.json else {
            let rows: [JSON] = backups.all.map {
                .object([
                    "id": .text($0.id), "time": .text(WallTime.rfc3339(seconds: $0.seconds)),
                    "volumes": .list($0.volumes.map(JSON.text)), "newest": .bool(newest.contains($0)),
                ])
            }
            return CommandOutput(text: "\(JSON.list(rows))\n")
        }
        guard !backups.all.isEmpty else {
            return CommandOutput(text: Table.sanitized("\(subject) has no backups") + "\n")
        }
        var table = Table(["ID", "TIME", ">AGE", "VOLUMES"])
        for backup in backups.all {
            table.addRow([
                backup.id.prefix(8) + (newest.contains(backup) ? " *" : ""),
                WallTime.rfc3339(seconds: backup.seconds),
                HumanReadable.duration(seconds: max(0, WallTime.currentSeconds() - backup.seconds)),
                backup.volumes.joined(separator: ", "),
            ])
        }
        return CommandOutput(text: table.text)
    }
}
