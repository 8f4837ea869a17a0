import ArgumentParser
import HostSupport
import Volumes

struct VolumeRestore: Command {
    static let configuration = CommandConfiguration(
        commandName: "restore", abstract: "Restore a volume from a backup.",
        discussion: """
            Replaces the volume's contents, and sets the previous contents aside. If the volume is new, the \
            next workload with a volume of this name uses it. Without a file, restores from the latest copy. \
            The service resumes on the host that has the restored data.
            Restoring a copy or backup also restores all project data in the same snapshot.
            Exit codes: 0 restored; 1 failed, and nothing was changed.
            """)

    @Argument(
        help: "NAMESPACE/NAME, a bind mount path such as ./data, or a version that was set aside: NAME@….")
    var volume: String
    @Argument(
        help: "The tar file; with --backup, a location that overrides the one in the service's file.",
        completion: .file())
    var file: String?
    @Flag(help: "Restore all volumes from the latest scheduled backup. Existing volumes are set aside.")
    var backup = false
    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput {
        let source: VolumeRestoration.Source = backup ? .backup(place: file) : file.map { .file($0) } ?? .copy
        let done = try VolumeRestoration(of: volume, from: source, options.directories.value)
        return CommandOutput(
            text: done.volumes.map { VolumeOutcome($0, done.outcome).answer(json: options.json).text }
                .joined(),
            warning: done.remarks.map { Table.visible("mesh: \($0)") + "\n" }.joined())
    }
}
