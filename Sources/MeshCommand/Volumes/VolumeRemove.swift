import ArgumentParser
import HostSupport
import Volumes

struct VolumeRemove: Command {
    static let configuration = CommandConfiguration(
        commandName: "remove", abstract: "Remove volumes, with their data and their copies.",
        discussion: """
            If this host has only a copy of the volume, that copy is removed. Exit codes: 0 removed; 1 a \
            volume is in use, or was not found.
            """)

    @Argument(help: "One or more volumes: NAME, NAMESPACE/NAME, or a bind mount path such as ./data.")
    var names: [String]
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        try VolumeRemover.requireNoSynchronousCopy(of: names, options.directories.paths)
        let removal: VolumeRemover = try VolumeRemover(of: names, options.directories.value)
        try removal.waitUntilHostsReportRemoval()
        return removal.makeOutput(json: options.json)
    }
}

extension VolumeRemover {
    func makeOutput(json: Bool) -> CommandOutput {
        let lines: [String] = outcomes.map {
            VolumeCommandResult($0.volume, $0.text).makeOutput(json: json).text
        }
        return CommandOutput(text: lines.joined(), warning: warning)
    }
}
