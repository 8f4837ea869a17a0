import ArgumentParser
import Glibc
import HostSupport
import Images
import Workloads

struct ImageImport: Command {
    static let configuration = CommandConfiguration(
        commandName: "import", abstract: "Import images from a file or directory.",
        discussion: """
            Accepts the output of docker save, podman save or skopeo copy, an OCI layout, or a tar archive \
            of a root filesystem. Exit codes: 0 imported; 1 the input contains no image that can run on this \
            host.
            """)

    @Argument(help: "File or directory, or - for standard input.", completion: .file()) var path: String
    @Argument(help: "Import the image under this name.") var name: String?
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let wanted = try name.map(ImageNameArgument.parseImageName)
        let store = ImageStore(paths: options.directories.paths)
        let saved = try ImageArchiveContents(path, store)
        defer { saved.removeTemporaryLink() }
        guard wanted == nil || saved.images.count == 1 else {
            throw CommandError(
                "\(path) contains \(saved.images.count) images, but only one name was given",
                fix: "omit the name",
                exitCode: 64)
        }
        var outcomes = ImageCommandResults()
        for saved in saved.images {
            do throws(CommandError) {
                guard let name = wanted ?? saved.name else {
                    throw CommandError(
                        "the image in \(path) has no name", fix: "add a name after the path")
                }
                let image = try store.fetchAndStore(saved.source, as: name)
                outcomes.addSuccess(image, "imported, \(HumanReadable.bytes(Int(clamping: image.bytes)))")
            } catch { outcomes.addFailure(path, error) }
        }
        try store.removeUnusedImageData()
        return outcomes.makeOutput(json: options.json)
    }
}
