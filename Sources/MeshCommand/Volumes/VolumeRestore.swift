import ArgumentParser
import HostSupport
import Volumes

struct VolumeRestore: Command {
    static let configuration = CommandConfiguration(
        commandName: "restore", abstract: "Restore a volume from a backup.",
        discussion: """
            Replaces the volume's content, and keeps the former one aside. If the volume is new, the next workload with a volume of \
            this name gets it. Without a file, the newest copy becomes the volume. The service goes on where its restored data is.
            A copy or a backup restores all data of the project that shares its snapshots.
            Exit codes: 0 it is filled; 1 failed, and nothing was changed.
            """)

    @Argument(help: "NAMESPACE/NAME, a bind's path such as ./data, or a version that was set aside: NAME@….")
    var volume: String
    @Argument(
        help: "The tar file; with --backup the place, if not that of the service's file.",
        completion: .file())
    var file: String?
    @Flag(help: "Restore all volumes of the newest backup of backup:. Those that are here are kept aside.")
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
