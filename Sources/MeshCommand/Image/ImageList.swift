import ArgumentParser
import HostSupport
import Images
import Primitives
import SystemIO
import Workloads

struct ImageList: Command {
    static let configuration = CommandConfiguration(
        commandName: "list", abstract: "List local images.",
        discussion:
            "SIZE is the download size; shared layers are counted for each image. Exit codes: 0 success.")

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let images = ImageStore(paths: options.directories.paths).images()
        if options.json {
            return CommandOutput(text: "\(JSON.object(["images": .list(images.map(\.json))]))\n")
        }
        guard !images.isEmpty else {
            return CommandOutput(text: "No images found; run mesh image pull NAME to pull one.\n")
        }
        var table = Table(["IMAGE", "DIGEST", ">SIZE", ">AGE"])
        for image in images {
            let age = WallTime.currentSeconds() - Int(clamping: image.arrived / 1_000)
            table.addRow([
                image.title, String(image.hash.prefix(12)), HumanReadable.bytes(Int(clamping: image.bytes)),
                HumanReadable.duration(seconds: max(0, age)),
            ])
        }
        return CommandOutput(text: table.text)
    }
}
