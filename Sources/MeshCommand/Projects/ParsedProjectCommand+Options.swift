// Validates a request's options, and converts them to settings for the compose reader and the planner.

import Applications
import ArgumentParser
import Deployments
import Glibc
import HostClient
import HostSupport
import Planning
import Primitives
import SystemIO
import Workloads

extension ParsedProjectCommand {
    private static let secondsMaximum: UInt64 = 1_000_000

    private static let conflicts: [(ProjectRequestOption, [ProjectRequestOption])] = [
        (.detach, [.abortOnExit, .abortOnFailure, .exitCodeFrom, .attach, .attachDependencies]),
        (.wait, [.abortOnExit, .abortOnFailure, .exitCodeFrom, .attach, .attachDependencies]),
        (.noRecreate, [.forceRecreate, .alwaysRecreateDeps, .renewAnonVolumes]),
        (.noStart, [.abortOnExit, .abortOnFailure, .exitCodeFrom]),
        (.build, [.noBuild]), (.abortOnExit, [.abortOnFailure]),
    ]

    private static let choices: [(ProjectRequestOption, [String])] = [
        (.policy, ["always", "missing", "never", "policy", "build", "if_not_present"]),
        (.rmi, ["local", "all"]),
        (.protocol, ["tcp", "udp"]),
        (.status, ["running", "restarting", "created", "exited", "dead", "paused", "removing"]),
    ]

    func validate() throws(ValidationError) {
        for (option, others) in ParsedProjectCommand.conflicts where has(option) {
            guard let other = others.first(where: has) else { continue }
            throw ValidationError(
                "--\(option.rawValue) can't be combined with --\(other.rawValue); omit one of them")
        }
        for (option, words) in ParsedProjectCommand.choices {
            guard let wrong = values(option).first(where: { !words.contains($0) }) else { continue }
            let name: String = option == .policy && verb != .pull ? "pull" : option.rawValue
            throw ValidationError(
                "unknown --\(name) \(wrong); use one of: \(words.joined(separator: ", "))")
        }
        for option in [ProjectRequestOption.timeout, .waitTimeout, .index] {
            guard let text = value(option), UInt64(text) ?? .max > ParsedProjectCommand.secondsMaximum else {
                continue
            }
            throw ValidationError(
                "--\(option.rawValue) \(text) isn't a number from 0 to \(ParsedProjectCommand.secondsMaximum)"
            )
        }
        if let wrong = values(.scale).first(where: { ParsedProjectCommand.parseScale(in: $0) == nil }) {
            throw ValidationError("\"\(wrong)\" isn't a number of replicas; use SERVICE=COUNT")
        }
        if let wrong = values(.env).first(where: { $0.isEmpty || $0.hasPrefix("=") }) {
            throw ValidationError("-e \"\(wrong)\" has no variable name; use -e VAR=VALUE")
        }
    }

    static func parseScale(in text: String) -> (service: String, count: Int)? {
        let parts: [Substring] = text.split(separator: "=", omittingEmptySubsequences: false)
        guard parts.count == 2, !parts[0].isEmpty, let count = UInt32(parts[1]) else { return nil }
        return (String(parts[0]), Int(count))
    }

    // MARK: Resolving local values

    /// Returns the request with the variables and environment files in its options resolved on this machine, because another host
    /// may run it. Relative volume paths are made absolute, unless `MESH_HOST` is set.
    func resolvingOptionsLocally() throws -> ParsedProjectCommand {
        var request: ParsedProjectCommand = self
        let own: [String: String] = ProcessEnvironment.environment()
        func fillingValuesFromEnvironment(_ variables: [String]) -> [String] {
            variables.compactMap { name in name.contains("=") ? name : own[name].map { "\(name)=\($0)" } }
        }
        let saved: [String] = try values(.envFromFile).flatMap {
            try ParsedProjectCommand.readEnvFile(at: $0, environment: own)
        }
        let isRemote: Bool = try SSHHost.fromEnvironment() != nil
        if isRemote { try values(.volume).forEach(ParsedProjectCommand.rejectWritableBind) }
        let volumes: [String] = values(.volume).map { text in
            guard text.hasPrefix("."), !isRemote, let colon = text.firstIndex(of: ":") else { return text }
            return SymlinkPreservingPath.absolute(String(text[..<colon])) + text[colon...]
        }
        request.setOptionValues([
            .env: fillingValuesFromEnvironment(saved + values(.env)), .envFromFile: [], .volume: volumes,
            .buildArg: fillingValuesFromEnvironment(values(.buildArg)),
        ])
        if has(.compose), [.apply, .down, .run, .kill].contains(verb),
            let text = ComposeEnvironment.projectSelectionVariables(selection)["COMPOSE_REMOVE_ORPHANS"],
            text.lowercased() == "y" || ComposeEnvironment.parseBool(text) == true
        {
            request.addEnabledFlags([.removeOrphans: true])
        }
        return request
    }

    /// Throws if `text` is a writable bind mount with a relative path. The command runs on a remote host, which would mount its
    /// own copy of the path. So the command would read outdated files, and its output would stay on the remote host.
    private static func rejectWritableBind(_ text: String) throws {
        let options: [Substring] = text.split(separator: ":").dropFirst(2).flatMap {
            $0.split(separator: ",")
        }
        guard text.hasPrefix("."), !options.contains("ro") else { return }
        throw CommandError(
            "-v \(text) would write to this machine, but the command runs on MESH_HOST; nothing was changed",
            fix: "add :ro to send the files, or use an absolute path on that host",
            exitCode: ExecSession.ownFailure)
    }

    private static func readEnvFile(at path: String, environment own: [String: String]) throws(CommandError)
        -> [String]
    {
        do throws(FileLineDiagnostic) {
            guard let text = try ComposeProjectFiles.readEnvFile(path) else {
                throw FileLineDiagnostic(1, "cannot read the file", fix: "check its name and permissions")
            }
            return try DotEnv.parse(text, outer: { own[$0] }).map { variable in
                variable.name + (variable.value.map { "=" + $0 } ?? "")
            }
        } catch {
            throw CommandError(
                "\(path):\(error.line): \(error.error.what)", fix: error.error.fix, exitCode: 2)
        }
    }

    // MARK: Settings for the compose reader and the planner

    /// The project selection, plus the compose keys that command-line options override.
    var selectionWithOverrides: ComposeCommandLineOptions {
        var full: ComposeCommandLineOptions = selection
        full.overrides.namedServices = services
        for case (let service, let count)? in values(.scale).map(ParsedProjectCommand.parseScale) {
            full.overrides.counts[service] = count
        }
        (full.overrides.forbidsPulls, full.overrides.forbidsBuilds) = (
            value(.policy) == "never", has(.noBuild)
        )
        (full.overrides.buildArguments, full.overrides.buildAgents) = (values(.buildArg), values(.ssh))
        (full.overrides.ignoresBuildCache, full.overrides.proxyVariables) = (has(.noCache), values(.proxy))
        guard verb == .run else { return full }
        var run = ComposeOverrides.RunOptions(service: String(services[0].split(separator: "/").last ?? ""))
        (run.environment, run.volumes, run.droppedCapabilities) = (
            values(.env), values(.volume), values(.capDrop)
        )
        (run.user, run.directory, run.entrypoint) = (value(.user), value(.workdir), value(.entrypoint))
        full.overrides.run = run
        return full
    }

    /// Whether `run` has options that modify the service or start its dependencies, and therefore needs a compose file that
    /// defines the service.
    var changesService: Bool {
        [.env, .volume, .capDrop, .user, .workdir, .entrypoint, .deps].contains(where: has)
    }

    var shouldPull: Bool { has(.pull) || value(.policy) == "always" }
    var shouldBuild: Bool { has(.build) || value(.policy) == "build" }
    var abortsOnExit: Bool { [.abortOnExit, .abortOnFailure, .exitCodeFrom].contains(where: has) }
    /// Whether the command is an `up` that follows the output.
    var followsOutput: Bool {
        verb == .apply && ![.detach, .wait, .json, .noStart, .diff].contains(where: has)
    }

    var lifecycle: LifecycleOptions {
        var options = LifecycleOptions()
        options.stopTimeout = value(.timeout).flatMap { UInt64($0) }.map { .milliseconds($0 * 1_000) }
        (options.awaitsHealth, options.followsCompose) = (has(.wait), has(.compose) || abortsOnExit)
        return options
    }

    func makePlanExecutor(source: (any ProjectFileProvider)? = nil) -> PlanExecutor {
        var executor = PlanExecutor(directories, source: source)
        if let seconds = value(.waitTimeout).flatMap({ Int($0) }), seconds > 0 {
            executor.deadline = MonotonicTime.millisecondsExcludingSuspend() + seconds * 1_000
        }
        return executor
    }
}
