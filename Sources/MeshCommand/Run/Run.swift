// Another command in place of a service's own, once, at this terminal: `mesh run web python manage.py migrate`.

import Applications
import ArgumentParser
import ConfigFiles
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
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
            its dependencies first with mesh apply. Where this host may not run it, or its data is elsewhere, it runs on a host that may.

            Exit codes: the program's own, or it ends by the program's signal; 125 mesh failed; 126 the program can't be \
            executed; 127 it isn't found.
            """)

    @OptionGroup var compose: ComposeOptions
    @OptionGroup var hosts: ViewOptions
    @OptionGroup var directories: DirectoryOptions

    @Argument(help: "The service, or a workload as mesh ps shows it.") var service: String

    @Argument(
        parsing: .captureForPassthrough,
        help: "The command and its arguments; without any, the service's own.")
    var command: [String] = []

    func run() throws {
        let paths = directories.paths
        var (configuration, directory) = try found(paths)
        try runElsewhere(configuration.workload)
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
        let words = command.first == "--" ? Array(command.dropFirst()) : command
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
                mount.isRedirected && mount.path != nil && mount.target == volume.target
                    && FileStatus(paths.volumeDirectory(mount.volume, of: spec.workload.namespace)) != nil
            }
            var mount: Mount? = found.first { $0.path == path } ?? found.first
            mount?.program = ""
            return mount
        }
    }

    /// Returns only where it is to run here.
    private func runElsewhere(_ name: WorkloadName) throws {
        do {
            guard let target = try ProgramTarget(toRun: name, hosts, directories.paths) else { return }
            var order = ProgramOrder(
                words: command.dropFirst(command.first == "--" ? 1 : 0).map { Array($0.utf8) })
            order.hasTerminal = isatty(STDIN_FILENO) == 1 && isatty(STDOUT_FILENO) == 1
            order.environment = getenv("TERM").map { [Array("TERM=\(String(cString: $0))".utf8)] } ?? []
            try RemoteProgram.run(.run, order, isInteractive: true, at: target, directories.paths)
        } catch let failure as CommandError {
            throw CommandError(failure.what, fix: failure.fix, exitCode: OrderedRun.ownFailure)
        }
    }

    private func found(_ paths: MeshPaths) throws -> (WorkloadConfiguration, directory: String) {
        if let files = try? ComposeDirectory.named([], compose.value) {
            let applied = try project(files, paths)
            for workload in applied.workloads {
                guard
                    var configuration = workload.configuration(ofService: InstanceName(service).workload)
                        ?? workload.configuration(ofService: service)
                else { continue }
                try applied.compose?.refuse()
                try ComposeNeeds(paths: paths, isFresh: false).complete([workload], among: applied.workloads)
                let standing: WorkloadSpec? = StoredOrders.spec(of: workload.spec.workload, in: paths)
                configuration.hasInit = workload.spec.hasInit ?? standing.map { $0.hasInit == nil }
                return (configuration, workload.spec.directory)
            }
            guard compose.file.isEmpty else {
                let names = applied.workloads.compactMap(\.compose?.service)
                throw CommandError(
                    "there is no service \"\(service)\" in \(compose.file[0])",
                    fix: "use one of: \(names.joined(separator: ", "))", exitCode: OrderedRun.ownFailure)
            }
        }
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
        let draft = "\(path).\(getpid())"
        do { try FileBytes.replace(path, with: Array(text.utf8), isDurable: false, draft: draft) } catch {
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
