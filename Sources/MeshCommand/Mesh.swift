// The operator's command: one verb a file, in a folder a noun.

import ArgumentParser
import Glibc
import Placement
import SidecarProtocol

/// The process of the `mesh` command.
package enum MeshProcess {
    /// Runs the verb that the arguments name, and ends the process.
    package static func run() -> Never {
        if CommandLine.arguments.dropFirst().first == StateRelay.verb {
            StateRelay.run(Array(CommandLine.arguments.dropFirst(2)))
        }
        if CommandLine.arguments.count == 3, CommandLine.arguments[1] == BlobServer.verb {
            BlobServer.run(CommandLine.arguments[2])
        }
        DockerAPI.runIfNamed(Array(CommandLine.arguments.dropFirst()))
        if CommandLine.arguments.dropFirst().elementsEqual([AlertMessage.verb]) { AlertDelivery.run() }
        if CommandLine.arguments.dropFirst().first == DeviceEdits.verb {
            DeviceCatalog.run(Array(CommandLine.arguments.dropFirst(2)))
        }
        TreeLinks.runIfNamed(Array(CommandLine.arguments.dropFirst()))
        HostUpgrade.runIfNamed(Array(CommandLine.arguments.dropFirst()))
        AgentProcesses.runIfNamed(Array(CommandLine.arguments.dropFirst()))
        do {
            if let complaint = WrongVerb.complaint(CommandLine.arguments.dropFirst()) { throw complaint }
            var command = try Mesh.parseAsRoot()
            try command.run()
            exit(0)
        } catch let complaint as Complaint {
            StandardError.write("mesh: \(complaint)\n")
            exit(complaint.exitCode)
        } catch let failure as ConfigurationFailure {
            StandardError.write("\(failure)\n")
            exit(2)
        } catch {
            guard Mesh.exitCode(for: error) == .validationFailure else { Mesh.exit(withError: error) }
            let message = Mesh.fullMessage(for: error)
            let text = message.hasPrefix("Error: ") ? String(message.dropFirst("Error: ".count)) : message
            StandardError.write("mesh: \(text)\n")
            exit(64)
        }
    }
}

struct Mesh: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "mesh",
        abstract: "See and steer the mesh of this host.",
        discussion: """
            Exit codes: 0 done; 1 not so, or failed; 2 a config file is wrong; 64 wrong use of this command.
            """,
        version: MeshVersion.text,
        subcommands: [
            Apply.self, Plan.self, Ps.self, Exec.self, Run.self, Stop.self, Restart.self, Rm.self,
            Rollback.self, ImageNoun.self, VolumeNoun.self, Status.self, Logs.self, Flows.self, Tap.self,
            Trace.self, Edges.self, Page.self, SiteNoun.self,
            RecordsNoun.self, History.self, AlertsNoun.self,
            Whois.self, Why.self, Explain.self, Ping.self, Forward.self, Top.self, DrillNoun.self,
            BundleVerb.self, Metrics.self, Check.self, Reload.self, Shutdown.self, PolicyNoun.self, Lock.self,
            Unlock.self, Split.self, IdentityNoun.self, StateNoun.self, NodeNoun.self, Invite.self, Join.self,
            HostsNoun.self, Cordon.self, Uncordon.self, Drain.self, Label.self, Upgrade.self, Trust.self,
            Config.self,
            Completion.self, Version.self,
        ])
}
