import ArgumentParser
import ConfigFiles
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import Workloads

struct Reload: Command {
    static let configuration = CommandConfiguration(
        commandName: "reload", abstract: "Apply a changed config file to a running workload.",
        discussion: """
            Sets serves, accepts, calls, egress, records and otlp from the file and the flags of \
            mesh-launch; omitted keys are reset to their defaults. Flows that are no longer allowed are \
            closed immediately; other flows continue. Keys that require a restart keep their values if \
            omitted, and cannot be changed.

            Exit codes: 0 applied; 1 rejected; 2 invalid file. After a failure, the old configuration stays \
            in effect.
            """)

    @Argument(
        help:
            """
            NAME, NAMESPACE/NAME, an instance ID, or the absolute path of the config file that the workload \
            was started with.
            """,
        completion: .workloads)
    var workload: String

    @Option(
        name: .customLong("config"),
        help: "Config file (default: the file that the workload was started with).",
        completion: .file(extensions: ["yaml", "yml"]))
    var file: String?

    @OptionGroup var domain: DomainOption
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let instances = try instancesToReload()
        // Compile all configurations before sending any, so that an invalid file can't leave only some instances reloaded.
        let configurations: [WorkloadConfiguration] = try instances.map { try configuration(for: $0) }
        let bodies: [[UInt8]] = configurations.map { $0.encoded() }
        let results = AdminClient.send(zip(instances, bodies).map { ($0.socket, .post("/reload", $1)) })
        var outcomes = InstanceCommandResults(json: options.json)
        for (instance, result) in zip(instances, results) {
            switch result {
            case .success(let answer) where answer.isOK:
                let changed = answer.json?["changed"].list.compactMap(\.text) ?? []
                outcomes.addSuccess(
                    instance,
                    changed.isEmpty ? "nothing changed" : .updatedWithoutRestart(keys: changed),
                    ["changed": .list(changed.map(JSON.text))])
            case .success(let answer):
                let reason = answer.text.isEmpty ? "status \(answer.status)" : answer.text
                outcomes.addFailure(
                    instance, "refused the configuration: \(reason)",
                    fix: "the old configuration stays in effect; correct the file, or restart the workload")
            case .failure(let failure):
                outcomes.addFailure(
                    instance, failure.description,
                    fix: "the old configuration stays in effect; see mesh status")
            }
        }
        var answer: CommandOutput = outcomes.commandOutput
        let warnings: Set<String> = Set(
            configurations.flatMap(\.egressWarnings).map { "mesh: warning: \($0.error)" })
        answer.warning += warnings.sorted().map { Table.sanitized($0) + "\n" }.joined()
        return answer
    }

    /// Returns the instances to reload. They may be selected by the config file's path, because a service manager knows the file
    /// but not the workload's name.
    private func instancesToReload() throws -> [Instance] {
        let paths = options.directories.paths
        guard workload.hasPrefix("/") else { return try Instance.instances(matching: workload, in: paths) }
        let real = realpath(workload, nil)
        defer { free(real) }
        let path = real.map { String(cString: $0) } ?? workload
        let found = try Instance.allRunning(in: paths).filter { (try? Reload.configFilePath(of: $0)) == path }
        guard !found.isEmpty else {
            throw CommandError("no running workload was started with \(workload)", fix: "see mesh status")
        }
        return found
    }

    private func configuration(for instance: Instance) throws -> WorkloadConfiguration {
        let path = try file ?? Reload.configFilePath(of: instance)
        // Refuse to reload a workload from a config file that `mesh apply` manages, unless the workload is given by that file's
        // path. The runner reloads a managed workload itself when `mesh apply` changes its config.
        if !workload.hasPrefix("/"), path.hasPrefix(options.directories.paths.managedDirectory + "/") {
            let name = try WorkloadName(argument: instance.workload)
            throw CommandError(
                "\(instance.workload) is managed by mesh apply",
                fix:
                    "use mesh apply \(WorkloadSpec.storedSpec(of: name, in: options.directories.paths)?.source ?? "FILE")"
            )
        }
        let compiled = try ConfigurationSource.compile(path, domain.trustDomain)
        // A file given with `--config` must name this workload. The workload's original config file is exempt, because `--name`
        // may have overridden the name in that file.
        guard file == nil || compiled.configuration.workload.description == instance.workload else {
            throw CommandError(
                "\(path) is the configuration of \(compiled.configuration.workload), not of \(instance.workload)",
                fix: "specify the workload's own file with --config", exitCode: 2)
        }
        let flags = instance.flags
        var merged = compiled.merged(withRunning: instance.configuration)
        flags.apply(to: &merged)
        if flags.givesCommand, let running = instance.configuration { merged.command = running.command }
        if let contradiction = merged.contradictions().first {
            throw CommandError(
                "\(path), with the flags that \(instance.workload) was started with: \(contradiction.error.what)",
                fix: contradiction.error.fix, exitCode: 2)
        }
        return merged
    }

    private static func configFilePath(of instance: Instance) throws(CommandError) -> String {
        let answer: SidecarAdminResponse
        switch AdminClient.send(instance.socket, .get("/config")) {
        case .success(let success): answer = success
        case .failure(let failure):
            throw CommandError(
                "\(instance.workload) (\(instance.label)) \(failure.description)", fix: "see mesh status")
        }
        guard let path = answer.json?["config_path"].text else {
            throw CommandError(
                "\(instance.workload) was started without a config file",
                fix: "specify the file with --config FILE")
        }
        guard path.hasPrefix("/") else {
            throw CommandError(
                "the config file of \(instance.workload), \(path), is relative to an unknown directory",
                fix: "specify the file with --config FILE")
        }
        return path
    }
}

extension CompiledConfiguration {
    /// Returns this configuration merged with the running one. A key keeps its running value if the file omits it and changing it
    /// needs a restart. Keys that a reload can change, such as `accepts` and `calls`, are never carried over, so removing such a
    /// line from the file revokes the permission. Permissions granted by flags are added again afterwards (see `LaunchFlags`).
    func merged(withRunning running: WorkloadConfiguration?) -> WorkloadConfiguration {
        guard let running else { return configuration }
        var merged = configuration
        merged.workload = running.workload
        merged.isNamed = running.isNamed
        for key in ConfigurationKey.all where !keys.contains(key.name) && key.change == .fixed {
            key.copy(running, &merged)
        }
        if merged.command.isEmpty { merged.command = running.command }
        return merged
    }
}
