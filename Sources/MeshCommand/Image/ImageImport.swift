import ArgumentParser
import Glibc
import HostSupport
import Images
import Workloads

struct ImageImport: Command {
    static let configuration = CommandConfiguration(
        commandName: "import", abstract: "Import images from a file or directory.",
        discussion: """
            Takes the output of docker save, podman save or skopeo copy, an OCI layout, or a tar file of a whole file tree. \
            Exit codes: 0 taken; 1 it holds no image, or none that can run here.
            """)

    @Argument(help: "The file or directory; - is standard input.", completion: .file()) var path: String
    @Argument(help: "A name in place of the image's own.") var name: String?
    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput {
        let wanted = try name.map(ImageArgument.name)
        let store = ImageStore(paths: options.directories.paths)
        let saved = try SavedImages(path, store)
        defer { saved.close() }
        guard wanted == nil || saved.images.count == 1 else {
            throw CommandError(
                "\(path) holds \(saved.images.count) images, and one name is given",
                fix: "leave the name out",
                exitCode: 64)
        }
        var outcomes = ImageOutcomes()
        for saved in saved.images {
            do throws(CommandError) {
                guard let name = wanted ?? saved.name else {
                    throw CommandError(
                        "\(path) doesn't say what its image is called", fix: "add a name behind it")
                }
                let image = try store.bring(saved.source, as: name)
                outcomes.add(image, "is here, \(Amount.bytes(Int(clamping: image.bytes)))")
            } catch { outcomes.fail(path, error) }
        }
        try store.clean()
        return outcomes.answer(json: options.json)
    }
}
