import AgentLogic
import ArgumentParser
import HostSupport
import Primitives
import SystemIO
import Volumes

struct VolumeRestore: Command {
    static let configuration = CommandConfiguration(
        commandName: "restore", abstract: "Restore a volume or a project from a backup.",
        discussion: """
            Replaces the volume's contents, and sets the previous contents aside. If the volume is new, the \
            next workload with a volume of this name uses it. Without a file, restores from the latest copy. \
            The service resumes on the host that has the restored data. Restoring a copy or backup also \
            restores all project data in the same snapshot. With --backup and a project's name, all of its \
            services are stopped, restored and resumed.

            Exit codes: 0 restored; 1 failed, or the service doesn't use the restored backup.
            """)

    @Argument(
        help: """
            NAMESPACE/NAME, a bind mount path such as ./data, a version that was set aside (NAME@…), or with \
            --backup a project's name.
            """)
    var volume: String
    @Argument(
        help: "The tar file; with --backup, a location that overrides the one in the service's file.",
        completion: .file())
    var file: String?
    @Flag(help: "Restore all volumes from a scheduled backup. Existing volumes are set aside.")
    var backup = false
    @Option(
        help: ArgumentHelp(
            """
            With --backup: a backup's ID, or the last backup until a time such as '2026-12-30 04:00' or 2h \
            (default: the newest backup).
            """, valueName: "id|time"))
    var at: String?
    @Flag(name: .shortAndLong, help: "Restore a version that was set aside without asking.") var yes: Bool =
        false
    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard backup || at == nil else { throw ValidationError("--at requires --backup") }
        _ = try selectedBackup()
    }

    func makeOutput() throws -> CommandOutput {
        let source: VolumeRestoration.RestoreSource =
            backup ? .backup(place: file, try selectedBackup()) : file.map { .file($0) } ?? .copy
        if source == .copy, let loss = try VolumeRollbackWarning(volume, options.directories.paths) {
            try ConfirmationPrompt.ask(loss.text, isConfirmed: yes)
        }
        let done = try VolumeRestoration(of: volume, from: source, options.directories.value)
        return CommandOutput(
            text: done.restored.map {
                VolumeCommandResult($0.volume, $0.outcome).makeOutput(json: options.json).text
            }
            .joined(),
            exitCode: done.isInEffect ? 0 : 1,
            warning: done.remarks.map { Table.sanitized("mesh: \($0)") + "\n" }.joined())
    }

    private func selectedBackup() throws -> BackupCatalog.BackupSelector {
        guard let at else { return .newest }
        let isUnixTime: Bool = at.count == 10 && at.allSatisfy(\.isNumber)
        if at.count >= 6, at.allSatisfy(\.isHexDigit), !isUnixTime { return .id(at.lowercased()) }
        let text: String = LogTime.convertingLocalTimeToUTC(at.split(separator: " ").joined(separator: "T"))
        let now: WallTime = WallTime.current()
        // Reject a number without a unit, unless it is a Unix time, because it could mean a row of the list or a time of day.
        guard isUnixTime || Double(at) == nil, let time = LogTime.parse(text, now: now) else {
            throw ValidationError(
                "--at \(at) is neither an ID nor a time; use an ID from mesh volume backups, "
                    + "'2026-12-30 04:00', 2026-12-30T04:00:00Z or 2h")
        }
        guard time <= now + .seconds(60) else {
            throw ValidationError("--at \(at) is in the future; omit --at to restore the newest backup")
        }
        return .time(Int(time.seconds))
    }
}
