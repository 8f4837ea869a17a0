import ArgumentParser
import HostSupport
import Volumes

struct VolumeRemove: Command {
    static let configuration = CommandConfiguration(
        commandName: "remove", abstract: "Remove volumes, with their data and their copies.",
        discussion: """
            On a host that has only a copy of a volume, that copy is removed. Exit codes: 0 they are gone; 1 one is in use, \
            or there is none of that name.
            """)

    @Argument(help: "NAME, NAMESPACE/NAME, or a bind's path such as ./data; one or several.") var names:
        [String]
    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput {
        try VolumeRemoval(of: names, options.directories.value).answer(json: options.json)
    }
}

extension VolumeRemoval {
    func answer(json: Bool) -> CommandOutput {
        let lines: [String] = outcomes.map { VolumeOutcome($0.volume, $0.text).answer(json: json).text }
        return CommandOutput(text: lines.joined(), warning: warning)
    }
}
