import ArgumentParser
import HostSupport
import Images
import Workloads

struct ImageList: Command {
    static let configuration = CommandConfiguration(
        commandName: "list", abstract: "Show the images that are here.",
        discussion:
            "SIZE is the download size; shared layers count for each image. Exit codes: 0 shown.")

    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput {
        let images = ImageStore(paths: options.directories.paths).images()
        if options.json {
            return CommandOutput(text: "\(JSON.object(["images": .list(images.map(\.json))]))\n")
        }
        guard !images.isEmpty else {
            return CommandOutput(text: "No image is here; mesh image pull NAME brings one.\n")
        }
        var table = Table(["IMAGE", "DIGEST", ">SIZE", ">AGE"])
        for image in images {
            let age = WallClock.now() - Int(clamping: image.arrived / 1_000)
            table.add([
                image.title, String(image.hash.prefix(12)), Amount.bytes(Int(clamping: image.bytes)),
                Amount.duration(seconds: max(0, age)),
            ])
        }
        return CommandOutput(text: table.text)
    }
}
