import Applications
import ArgumentParser
import Deployments
import HostSupport
import Identity
import Workloads

struct Cp: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "cp", abstract: "Copy files to or from a running or stopped workload.",
        discussion: """
            Examples: mesh cp web:/etc/nginx ., or mesh cp dump.sql db:/tmp. If the destination is an \
            existing directory, the source is copied into it, and the directory keeps its mode. Otherwise \
            the destination is the name of the copy. Use DIRECTORY/. for a directory's contents, and - for a \
            tar stream. Copied files are owned by the workload's user. Copying out of a workload clears \
            set-ID bits and skips devices.

            Exit codes: 0 copied; 1 the copy failed or is incomplete.
            """)

    @Argument(help: "NAME:PATH, or a local path.", completion: .file()) var source: String
    @Argument(help: "A local path, or NAME:PATH.", completion: .file()) var destination: String
    @Option(help: ProjectRequestOption.index.help) var index: UInt32?
    @Flag(help: "Copy into all replicas of a compose service, instead of the first.") var all: Bool = false
    @Flag(name: .shortAndLong, help: "Preserve numeric file owners in the workload.") var archive: Bool =
        false
    @Flag(name: [.customShort("L"), .long], help: ProjectRequestOption.followLink.help) var followLink: Bool =
        false
    @OptionGroup var hosts: ViewOptions
    @OptionGroup var directories: DirectoryOptions

    func validate() throws {
        do { _ = try FileCopy(from: source, to: destination) } catch { throw ValidationError(error.what) }
    }

    func run() throws {
        var copy = try FileCopy(from: source, to: destination)
        (copy.followsLink, copy.keepsOwners) = (followLink, archive)
        copy.execOptions = (hosts.host.map { ["--host", $0] } ?? []) + directories.arguments
        let name: String = CopyLocation(source).workload ?? CopyLocation(destination).workload ?? ""
        guard all, copy.destination.workload != nil else {
            return try copy.copyFiles(forInstances: [name + (index.map { ".\($0)" } ?? "")])
        }
        let workload = try WorkloadName(
            argument: ProjectNameQualifier(directories.paths)?.qualifiedWorkloadName(for: name) ?? name)
        let selection = ComposeServiceRequest(
            ParsedProjectCommand(verb: .ps, directories: directories.value),
            ComposeProjectSummary(ComposeProjectIdentity(writtenName: workload.namespace)))
        try copy.copyFiles(
            forInstances: try selection.instanceNames(
                of: selection.outline.selectedServices([workload.name])[0]))
    }
}
