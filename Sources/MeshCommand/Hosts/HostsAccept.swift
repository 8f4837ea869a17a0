import ArgumentParser
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol

struct HostsAccept: Command {
    static let configuration = CommandConfiguration(
        commandName: "accept", abstract: "Confirm that another host has taken the domain over.",
        discussion: """
            mesh hosts remove --take-over prints this command for each other host. Take the code from that screen alone: \
            the host whose code you confirm can run anything here.

            Exit codes: 0 it is a manager here; 1 failed.
            """)

    @Argument(help: ArgumentHelp("The host that has taken over.", valueName: "host")) var name: String
    @Argument(help: "The code that it printed.") var code: String
    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard [UInt8](hex: code.lowercased())?.count == 10 else {
            throw ValidationError("the code has 20 hexadecimal digits, and \(code) isn't one")
        }
    }

    func answer() throws -> CommandOutput {
        let name = name.lowercased()
        let code = code.lowercased()
        let paths = options.directories.paths
        _ = try RunningNode(options.directories.value)
        try IssuerLink.ask(.confirm(code: code), paths)
        // A reload has the node offer its neighbours' statements again.
        _ = try RunningNode(options.directories.value)
        var found: ManagerStatement?
        _ = DomainManagers.wait(paths, seconds: 15) { roster in
            found = roster.managers.first { $0.code == code }
            return found != nil
        }
        guard let found else {
            throw CommandError(
                "no takeover with the code \(code) has come from \(name)",
                fix: "compare the code, and see in mesh hosts whether \(name) is connected")
        }
        try DomainManagers.spread(paths)
        guard !options.json else {
            return CommandOutput(
                text: "\(JSON.object(["host": .text(found.host), "manager": .bool(true)]))\n")
        }
        return CommandOutput(text: "\(found.host) is a manager for this host, too\n")
    }
}
