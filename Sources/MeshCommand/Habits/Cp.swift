import ArgumentParser
import Deployments
import HostSupport
import Identity

struct Cp: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "cp", abstract: "Copy files into or out of a workload, whether it runs or not.",
        discussion: """
            mesh cp web:/etc/nginx ., or mesh cp dump.sql db:/tmp. The copy goes into a directory that exists, and otherwise gets \
            the given name. DIRECTORY/. stands for the content, and - for a tar stream. Copied files belong to the workload's \
            user. A target directory that exists keeps its mode. Copies out of a workload lose their set-id bits, and have no \
            devices.

            Exit codes: 0 copied; 1 not all of it.
            """)

    @Argument(help: "NAME:PATH, or a path here.", completion: .file()) var source: String
    @Argument(help: "A path here, or NAME:PATH.", completion: .file()) var destination: String
    @Option(help: RequestOption.index.help) var index: UInt32?
    @Flag(help: "Copy into all replicas of a compose service, instead of the first.") var all: Bool = false
    @Flag(name: .shortAndLong, help: "Files keep their numeric owners in the workload.") var archive: Bool =
        false
    @Flag(name: [.customShort("L"), .long], help: RequestOption.followLink.help) var followLink: Bool = false
    @OptionGroup var hosts: ViewOptions
    @OptionGroup var directories: DirectoryOptions

    func validate() throws {
        do { _ = try FileCopy(from: source, to: destination) } catch { throw ValidationError(error.what) }
    }

    func run() throws {
        var copy = try FileCopy(from: source, to: destination)
        (copy.followsLink, copy.keepsOwners) = (followLink, archive)
        copy.execOptions = (hosts.host.map { ["--host", $0] } ?? []) + directories.arguments
        let name: String = CopyEnd(source).workload ?? CopyEnd(destination).workload ?? ""
        guard all, copy.destination.workload != nil else {
            return try copy.run(at: [name + (index.map { ".\($0)" } ?? "")])
        }
        let workload = try WorkloadName(
            argument: ProjectNames(directories.paths)?.workload(called: name) ?? name)
        let selection = ServiceRequest(
            ProjectRequest(verb: .ps, directories: directories.value),
            ProjectOutline(name: workload.namespace))
        try copy.run(at: try selection.instances(of: selection.outline.selected([workload.name])[0]))
    }
}
