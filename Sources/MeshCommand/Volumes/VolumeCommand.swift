import ArgumentParser
import Glibc
import HostSupport
import Primitives
import Volumes

struct VolumeCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "volume",
        abstract: "List, copy, move, back up and restore volumes.",
        subcommands: [
            VolumeList.self, VolumeCopy.self, VolumeMove.self, VolumeBackup.self, VolumeBackups.self,
            VolumeRestore.self,
            VolumeAccept.self, VolumeEdits.self,
            VolumeRemove.self,
        ])
}

/// The result of a command for a volume.
struct VolumeCommandResult {
    private let volume: ManagedVolume
    private let outcome: OutcomeText
    var warning = ""

    init(_ volume: ManagedVolume, _ outcome: OutcomeText) {
        self.volume = volume
        self.outcome = outcome
    }

    func makeOutput(json: Bool, adding facts: KeyValuePairs<String, JSON> = [:]) -> CommandOutput {
        let text =
            json
            ? "\(JSON.object(["volume": .text(volume.qualifiedName), "done": .bool(true), "outcome": .text(outcome.json)]).addingMembers(facts))"
            : "\(volume.qualifiedName): \(Table.sanitized(outcome.text))"
        return CommandOutput(text: text + "\n", warning: warning)
    }
}
