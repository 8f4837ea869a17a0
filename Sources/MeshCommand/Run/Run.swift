// Another command in place of a service's own, once, at this terminal: `mesh run web python manage.py migrate`.

import Applications
import ArgumentParser
import ConfigFiles
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Primitives
import SystemIO
import Workloads

struct Run: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "run", abstract: "Run a service once at this terminal, usually with another command.",
        discussion: """
            It has the service's image, variables, volumes and name, and may call the service's callees and \
            the running service itself. Nobody calls it, and no port leads to it. The service is one of the compose file of this \
            directory, whatever its profiles, or a managed workload. Start \
            its dependencies first with mesh apply. Where this host may not run it, or its data is elsewhere, it runs on a host that may. \
            There and with MESH_HOST it is refused unless the file's image and variables have been applied.

            Exit codes: the program's own, or it ends by the program's signal; 125 mesh failed; 126 the program can't be \
            executed; 127 it isn't found.
            """)

    /// The `RunSettings` of the file on the machine that has sent this command.
    @Option(name: .customLong("file-settings"), help: .private) var sentSettings: String?

    @OptionGroup var compose: ComposeOptions
    @OptionGroup var hosts: ViewOptions
    @OptionGroup var directories: DirectoryOptions

    @Argument(help: "The service, or a workload as mesh ps shows it.") var service: String

    @Argument(
        parsing: .captureForPassthrough,
        help: "The command and its arguments; without any, the service's own.")
    var command: [String] = []

    private var words: [String] { command.first == "--" ? Array(command.dropFirst()) : command }

    func run() throws {
        let paths = directories.paths
        let own: FileService? = sentSettings == nil ? try fileService(paths) : nil
        if let own {
            try own.applied.refuseEscapes(paths)
            try ComposeNeeds(paths: paths, isFresh: false).complete(
                [own.workload], among: own.applied.workloads)
        }
        var (configuration, directory) =
            try own.map { ($0.configuration, $0.workload.spec.directory) } ?? managed()
        if let sentSettings {
            try refuseUnapplied(RunSettings(text: sentSettings), of: configuration.workload)
        }
        try runElsewhere(configuration, from: own, isOfFile: own != nil || sentSettings != nil)
        try OwnedNames.refuse(volumesOf: configuration, directories.value)
        configuration.publish = []
        configuration.accepts = []
        configuration.serves = []
        configuration.log = nil
        configuration.calls = configuration.calls.filter { $0.target != configuration.workload }
        if configuration.calls.count < Limits.configurationListMaximum {
            configuration.calls.append(.init(target: configuration.workload, port: nil))
        }
        // As its hostname, a name of the service would lead to this program.
        let hostName = configuration.image.hostName.lowercased()
        if MeshNames.dashed(hostName) == configuration.workload.name
            || configuration.names.contains(where: { $0.name == hostName })
        {
            configuration.image.hostName = ""
        }
        let name = configuration.workload
        let file = "\(paths.state)/runs/\(name.namespace).\(name.name).yaml"
        try Run.write(YAMLText.file(configuration), to: file)
        guard let launcher = ProgramSearch.own("mesh-launch") else {
            throw CommandError(
                "mesh-launch is neither beside mesh nor on the PATH", fix: "install all of mesh together",
                exitCode: OrderedRun.ownFailure)
        }
        // Directories that were named by options are the launch's, too.
        setenv("MESH_RUNTIME_DIR", paths.runtime, 1)
        setenv("MESH_STATE_DIR", paths.state, 1)
        if let variable = Run.binds(of: configuration, paths).variable { putenv(strdup(variable)) }
        if let image = try? ImageName(parsing: configuration.image.name),
            let digest = ImageStore(paths: paths).takenImage(image, for: name)?.digest
        {
            var digests = ImageDigests()
            digests[image] = digest
            setenv(MeshPaths.orderedImageName, digests.text, 0)
        }
        chdir(directory)
        let arguments = ([launcher, "--config", file, "--join"] + (words.isEmpty ? [] : ["--"] + words)).map {
            strdup($0)
        }
        execv(launcher, arguments + [nil])
        throw CommandError(
            "\(launcher) can't be executed: \(errorText(errno))", fix: "check its permissions", exitCode: 126)
    }

    /// The service's binds whose data is on this host, which needn't be at their paths.
    private static func binds(of configuration: WorkloadConfiguration, _ paths: MeshPaths) -> [Mount] {
        guard let spec = StoredOrders.spec(of: configuration.workload, in: paths) else { return [] }
        return configuration.image.volumes.compactMap { volume in
            guard case .path(let path) = volume.source else { return nil }
            let found: [Mount] = spec.mounts.filter { mount in
                guard mount.path != nil, mount.target == volume.target else { return false }
                return mount.isRedirected
                    ? FileStatus(paths.volumeDirectory(mount.volume, of: spec.workload.namespace)) != nil
                    : mount.confinement != nil && mount.path == path
            }
            var mount: Mount? = found.first { $0.path == path } ?? found.first
            mount?.program = ""
            return mount
        }
    }

    /// The command for the machine of `MESH_HOST`, which doesn't get the files; nil if no file here has the service.
    func wordsForOtherMachine() throws -> [String]? {
        guard let own = try fileService(directories.paths) else { return nil }
        let settings = RunSettings(own.configuration, hasCommand: !words.isEmpty)
        return ["run", "--file-settings", settings.text] + (hosts.local ? ["--local"] : [])
            + (hosts.host.map { ["--host", $0] } ?? []) + directories.arguments
            + [own.configuration.workload.description] + command
    }

    /// - Parameter others: differences that the settings don't show.
    private func refuseUnapplied(
        _ settings: RunSettings, of name: WorkloadName, besides others: [String] = []
    )
        throws(CommandError)
    {
        guard let applied = StoredOrders.spec(of: name, in: directories.paths)?.readConfiguration() else {
            return
        }
        let differences: [String] =
            settings.differences(from: RunSettings(applied, hasCommand: !words.isEmpty)) + others
        guard !differences.isEmpty else { return }
        throw CommandError(
            "\(name) would run on another host as it was last applied, and the file differs in its "
                + Set(differences).sorted().joined(separator: " and "),
            fix: "apply the file first, or type this in a copy of the project on the service's host",
            exitCode: OrderedRun.ownFailure)
    }

    /// The differences from the order that only this host's image store and secrets show.
    private func storedDifferences(_ configuration: WorkloadConfiguration, _ own: FileService?) -> [String] {
        let store = ImageStore(paths: directories.paths)
        let spec: WorkloadSpec? = StoredOrders.spec(of: configuration.workload, in: directories.paths)
        var differences: [String] = own?.workload.hasStaleFiles == true ? ["secrets or configs"] : []
        if let name = try? ImageName(parsing: configuration.image.name), let ordered = spec?.images[name],
            spec?.placement.update.isSet == false,
            store.standingDigest(of: name, in: configuration.workload) == nil,
            let image = store.takenImage(name, for: configuration.workload) ?? store.image(name),
            store.order(of: image, named: name, after: spec).digest != ordered
        {
            differences.append("image")
        }
        return differences
    }

    /// Returns only where it is to run here.
    private func runElsewhere(_ configuration: WorkloadConfiguration, from own: FileService?, isOfFile: Bool)
        throws
    {
        let name: WorkloadName = configuration.workload
        do {
            guard let target = try ProgramTarget(toRun: name, hosts, directories.paths) else { return }
            if isOfFile {
                try refuseUnapplied(
                    RunSettings(configuration, hasCommand: !words.isEmpty), of: name,
                    besides: storedDifferences(configuration, own))
            }
            var order = ProgramOrder(words: words.map { Array($0.utf8) })
            order.hasTerminal = isatty(STDIN_FILENO) == 1 && isatty(STDOUT_FILENO) == 1
            order.environment = getenv("TERM").map { [Array("TERM=\(String(cString: $0))".utf8)] } ?? []
            try RemoteProgram.run(.run, order, isInteractive: true, at: target, directories.paths)
        } catch let failure as CommandError {
            throw CommandError(failure.what, fix: failure.fix, exitCode: OrderedRun.ownFailure)
        }
    }

    /// A service of the compose project in this directory.
    private struct FileService {
        let applied: AppliedFiles
        let workload: AppliedWorkload
        let configuration: WorkloadConfiguration
    }

    private func fileService(_ paths: MeshPaths) throws -> FileService? {
        guard let files = try? ComposeDirectory.named([], compose.value) else { return nil }
        let applied = try project(files, paths)
        for workload in applied.workloads {
            guard
                var configuration = workload.configuration(ofService: InstanceName(service).workload)
                    ?? workload.configuration(ofService: service)
            else { continue }
            try applied.compose?.refuse(isForOtherHost: SSHHost.named() != nil)
            let standing: WorkloadSpec? = StoredOrders.spec(of: workload.spec.workload, in: paths)
            configuration.hasInit = workload.spec.hasInit ?? standing.map { $0.hasInit == nil }
            return FileService(applied: applied, workload: workload, configuration: configuration)
        }
        guard compose.file.isEmpty else {
            let names = applied.workloads.compactMap(\.compose?.service)
            throw CommandError(
                "there is no service \"\(service)\" in \(compose.file[0])",
                fix: "use one of: \(names.joined(separator: ", "))", exitCode: OrderedRun.ownFailure)
        }
        // A service that the file defines but can't run must not lead to another project's.
        if ProjectNames(paths)?.workload(called: service) != nil { try applied.compose?.refuse() }
        return nil
    }

    private func managed() throws -> (WorkloadConfiguration, directory: String) {
        let service: String = ProjectNames(directories.paths)?.workload(called: service) ?? service
        guard let runner = try RunnerClient.connectIfWorkloadsExist(directories.value) else {
            throw CommandError(
                "no compose file here has a service \"\(service)\", and no managed workload has that name",
                fix: "name the file by -f", exitCode: OrderedRun.ownFailure)
        }
        let name = try ManagedNames.workloads(
            [service], among: StoredOrders.specs(in: runner.paths).mapValues(\.source))[0]
        guard StoredOrders.spec(of: name, in: runner.paths)?.isOutline != true else {
            throw CommandError(
                "this host may not read the order of \(name)",
                fix: "type this on a host that may run it (mesh hosts)",
                exitCode: OrderedRun.ownFailure)
        }
        guard let spec = StoredOrders.spec(of: name, in: runner.paths),
            var configuration = spec.readConfiguration()
        else {
            throw CommandError(
                "the spec of \(name) can't be read", fix: "apply its file again",
                exitCode: OrderedRun.ownFailure)
        }
        configuration.hasInit = !spec.isProcessOne
        return (configuration, spec.directory)
    }

    /// With the profiles of the service that is named.
    private func project(_ files: [String], _ paths: MeshPaths) throws -> AppliedFiles {
        let domain = TrustFiles.ownDomain(paths)
        let applied = try AppliedFiles(files, trustDomain: domain, options: compose, directories: paths)
        guard let profile = applied.compose?.plan.missingProfiles(of: service), !profile.isEmpty else {
            return applied
        }
        var options = compose
        options.profile += profile
        return try AppliedFiles(files, trustDomain: domain, options: options, directories: paths)
    }

    /// Each service has one file, which the next run overwrites.
    private static func write(_ text: String, to path: String) throws(CommandError) {
        let directory = FilePath.directory(of: path)
        mkdir(directory, 0o700)
        do { try FileBytes.replace(path, with: Array(text.utf8), isDurable: false) } catch {
            throw CommandError(
                "\(path) can't be written: \(errorText(error.code))", fix: "check its directory",
                exitCode: OrderedRun.ownFailure)
        }
    }
}

extension AppliedWorkload {
    /// The config that runs a single compose service; nil where the service is no part of this workload.
    fileprivate func configuration(ofService name: String) -> WorkloadConfiguration? {
        let isOwn = compose?.service == name || configuration.workload.description == name
        guard let members = compose?.members, !members.isEmpty else { return isOwn ? configuration : nil }
        guard let index = members.firstIndex(where: { $0.service == name }) ?? (isOwn ? 0 : nil) else {
            return nil
        }
        return configuration.alone(configuration.programs[index])
    }
}
