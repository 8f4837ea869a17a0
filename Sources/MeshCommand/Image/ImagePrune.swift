import ArgumentParser
import HostClient
import HostSupport
import Images
import Workloads

struct ImagePrune: Command {
    static let configuration = CommandConfiguration(
        commandName: "prune", abstract: "Remove unused images.",
        discussion: """
            Keeps images that are in use, images of managed workloads (even if stopped), and images of their \
            previous versions, for mesh rollback. Exit codes: 0 success; 1 an image cannot be removed.
            """)

    @Flag(help: "List the images that would be removed, without removing them.") var dryRun = false
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        let store = ImageStore(paths: paths)
        let needed = Set(
            DeploymentOrderDiskReader.currentAndPreviousSpecs(in: paths).flatMap {
                $0.readConfiguration()?.images ?? []
            }
            .compactMap {
                (try? ContainerImageName(parsing: $0.name))?.fullName
            })
        let unused = store.images().filter { !needed.contains($0.name) && !store.isInUse($0) }
        var outcomes = ImageCommandResults()
        for image in unused {
            do throws(CommandError) {
                if !dryRun { try store.remove(image) }
                outcomes.addSuccess(image, dryRun ? "would be removed" : "removed")
            } catch { outcomes.addFailure(image.name, error) }
        }
        if !dryRun { try store.removeUnusedImageData() }
        guard unused.isEmpty, !options.json else { return outcomes.makeOutput(json: options.json) }
        return CommandOutput(text: "No unused images.\n")
    }
}
