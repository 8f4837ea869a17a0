// The `mesh` command-line tool. Each group of subcommands has its own directory.

import Agent
import ArgumentParser
import ConfigFiles
import DockerAPI
import Glibc
import HostClient
import HostSupport
import Images
import Placement
import Primitives
import VolumeServer
import Workloads

/// The entry point of the `mesh` command.
package enum MeshEntryPoint {
    /// Runs the command that the arguments name, and exits the process.
    package static func run() -> Never {
        UserNotices.deliverNotices(to: StandardError.write, during: dispatchCommandLine)
    }

    private static func dispatchCommandLine() -> Never {
        if let link = DockerSymlinkName(calledAs: CommandLine.arguments.first) {
            exit(ExitCodes.exitCode { try link.run(Array(CommandLine.arguments.dropFirst())) })
        }
        if CommandLine.arguments.dropFirst().first == StateRelayCommandLine.subcommand {
            StateRelay.run(forwardingTo: Array(CommandLine.arguments.dropFirst(2)))
        }
        if CommandLine.arguments.count == 3, CommandLine.arguments[1] == ImageServerWorkload.subcommand {
            BlobServer.run(CommandLine.arguments[2])
        }
        DockerAPI.serveIfSubcommandMatches(Array(CommandLine.arguments.dropFirst()))
        if CommandLine.arguments.dropFirst().elementsEqual([AlertMessage.subcommand]) {
            AlertDelivery.runDeliveryProcess()
        }
        if CommandLine.arguments.dropFirst().first == CDIContainerEdits.subcommand {
            CDIDeviceCatalog.printContainerEditsAndExit(forDevices: Array(CommandLine.arguments.dropFirst(2)))
        }
        ImageTreeDeduplicator.runIfRequested(Array(CommandLine.arguments.dropFirst()))
        HostUpgradeExecutor.runIfUpgradeSubcommand(arguments: Array(CommandLine.arguments.dropFirst()))
        VolumeServer.runIfRequested(Array(CommandLine.arguments.dropFirst()))
        AgentSubcommandDispatcher.runIfRequested(Array(CommandLine.arguments.dropFirst()))
        exit(
            ExitCodes.exitCode {
                try runHelpOrSubcommand(arguments: Array(CommandLine.arguments.dropFirst()))
            })
    }

    private static func runHelpOrSubcommand(arguments given: [String]) throws {
        guard let words = try PoolSelection.select(by: given) else { return }
        if words.first == "compose" { return try ComposeCommand.run(Array(words.dropFirst())) }
        if let list = CommandHelpListings.helpText(for: words) {
            return try StandardOutput.write(Array(list.utf8))
        }
        if try RemoteProjectCommandHandler.runIfHiddenSubcommand(words) { return }
        if words.count == 2, words[0] == HostsAdd.memberSubcommand {
            return try HostsAdd.reportMembership(of: words[1])
        }
        try RemoteHostQueries.lookUpProjectsOnRemoteHostIfSet()
        try parseAndRunSubcommand(arguments: try LeadingComposeOptionRewriter.normalizedArguments(words))
    }

    /// Runs one of mesh's own subcommands, on this host or on the one that `MESH_HOST` names.
    static func parseAndRunSubcommand(arguments given: [String]) throws {
        if let failure = UnknownCommandSuggester.errorWithSuggestion(for: given) { throw failure }
        var (words, command): ([String], any ParsableCommand) = (given, try parse(given))
        // Skip name resolution for a command received over ssh, because the sending machine has already resolved the names.
        if !RemoteCommand.isReceived {
            (words, command) = try CommandArgumentQualifier.qualifyNames(words, of: command)
        }
        if let project = command as? any ProjectCommand {
            try RemoteHostQueries.lookUpProjectsOnRemoteHostIfSet(in: project.request.directories)
            return try project.request.runLocallyOrRemotely(originalArguments: words)
        }
        if let request = (command as? any ServiceCommand)?.serviceRequest {
            return try ComposeServiceRequest(request).runLocallyOrOverSSH().emit()
        }
        if let host = try SSHHost.fromEnvironment() {
            try RemoteCommand(host: host, words: words).run(command)
        }
        RemoteCommand.exitOnDisconnect()
        try command.run()
    }

    private static func parse(_ words: [String]) throws -> any ParsableCommand {
        do { return try Mesh.parseAsRoot(words) } catch {
            throw words.first.flatMap(ComposeSubcommand.init)?.unsupportedOptionError(among: words) ?? error
        }
    }
}

struct Mesh: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "mesh",
        abstract: "Run compose files and other programs on one or more machines.",
        discussion: """
            Set MESH_HOST=ssh://USER@MACHINE to run a command on another machine. Start with --pool NAME to \
            run it in a pool.

            Exit codes: 0 success; 1 failure or negative result; 2 invalid config file;
            64 usage error.
            """,
        version: MeshRelease.version,
        subcommands: [
            Plan.self, Apply.self, Ps.self, Status.self, Logs.self, Exec.self, Run.self, Stop.self,
            Restart.self, Rm.self, Rollback.self, Why.self, Check.self, Invite.self, Join.self,
            HostsCommand.self, PoolCommand.self, PolicyCommand.self, StateCommand.self, ImageCommand.self,
            VolumeCommand.self,
            Top.self, Page.self, History.self, AlertsCommand.self, Metrics.self, RecordsCommand.self,
            BundleCommand.self, SocketCommand.self, Version.self,
            Flows.self, Edges.self, Explain.self, Ping.self, Forward.self, SiteCommand.self, Tap.self,
            Trace.self, Whois.self, DrillCommand.self,
            Upgrade.self, Eject.self, Config.self, Reload.self, Shutdown.self, Trust.self,
            IdentityCommand.self,
            NodeCommand.self, Completion.self,
            Up.self, Down.self, Start.self, Pull.self, Build.self, Cp.self, ComposeCommand.self,
            PruneDocker.self,
        ] + CommandHelpListings.olderSpellings)
}
