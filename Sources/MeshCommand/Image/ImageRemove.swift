import ArgumentParser
import HostSupport
import Images
import Workloads

struct ImageRemove: Command {
    static let configuration = CommandConfiguration(
        commandName: "remove", abstract: "Remove images, and the layers that no other image needs.",
        discussion: "Exit codes: 0 removed; 1 an image was not found, or is in use.", aliases: ["rm"])

    @Argument(help: "One or more images: NAME, NAME:TAG, or a digest prefix from mesh image list.")
    var names: [String]
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let store = ImageStore(paths: options.directories.paths)
        var outcomes = ImageCommandResults()
        for name in names {
            do throws(CommandError) {
                for image in try ImageRemove.matchingImages(name, in: store.images()) {
                    try store.remove(image)
                    outcomes.addSuccess(image, "removed")
                }
            } catch { outcomes.addFailure(name, error) }
        }
        try store.removeUnusedImageData()
        return outcomes.makeOutput(json: options.json)
    }

    /// Returns the images that a name or a digest prefix refers to. A digest may match several names.
    static func matchingImages(_ text: String, in images: [StoredImage]) throws(CommandError) -> [StoredImage]
    {
        let full = (try? ContainerImageName(parsing: text))?.fullName
        if let image = images.first(where: { $0.name == full }) { return [image] }
        let hash = text.hasPrefix("sha256:") ? String(text.dropFirst(7)) : text
        let found = images.filter { hash.utf8.count >= 6 && $0.hash.hasPrefix(hash) }
        guard !found.isEmpty else {
            let near = SpellingSuggestions.closestMatch(to: text, in: images.map(\.title))
            throw CommandError(
                "there is no image \(text) here",
                fix: near.map { "did you mean \($0)?" } ?? "see mesh image list")
        }
        return found
    }
}
