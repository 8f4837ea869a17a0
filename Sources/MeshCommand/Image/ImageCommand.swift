import ArgumentParser
import HostSupport
import Images
import Primitives
import Workloads

struct ImageCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "image", abstract: "Pull, import, update and remove images.",
        subcommands: [
            ImagePull.self, ImageUpdate.self, ImageImport.self, ImageList.self, ImageRemove.self,
            ImagePrune.self,
        ])
}

extension StoredImage {
    var json: JSON {
        .object([
            "name": .text(name), "digest": .text(digest), "bytes": .number(Int(clamping: bytes)),
            "arrived": .text(WallTime.rfc3339(seconds: Int(clamping: arrived / 1_000))),
            "architecture": .text(architecture),
            "entrypoint": .list(entrypoint.map(JSON.text)), "command": .list(command.map(JSON.text)),
            "user": .text(user), "folder": .text(directory), "volumes": .list(volumes.map(JSON.text)),
            "ports": .list(ports.map(JSON.text)), "stop_signal": .text(stopSignal),
            "has_health_check": .bool(healthCheck != nil),
        ])
    }
}

/// The results of a command for several images.
struct ImageCommandResults {
    private var lines: [String] = []
    private var failures: [String] = []
    private var members: [JSON] = []

    var hasFailed: Bool { !failures.isEmpty }

    mutating func addSuccess(_ image: StoredImage, _ outcome: String) {
        lines.append("\(Table.sanitized(image.title)): \(outcome)\n")
        members.append(image.json)
    }

    mutating func addFailure(_ name: String, _ failure: CommandError) {
        failures.append("mesh: \(failure)\n")
        members.append(
            .object(["name": .text(name), "error": .text(failure.what), "fix": .text(failure.fix)]))
    }

    func makeOutput(json: Bool) -> CommandOutput {
        let exitCode: Int32 = failures.isEmpty ? 0 : 1
        return json
            ? CommandOutput(text: "\(JSON.object(["images": .list(members)]))\n", exitCode: exitCode)
            : CommandOutput(text: lines.joined(), exitCode: exitCode, warning: failures.joined())
    }
}
