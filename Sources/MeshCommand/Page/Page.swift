import Agent
import ArgumentParser
import CLinuxShims
import Glibc
import HostClient
import HostSupport
import SystemIO

struct Page: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "page",
        abstract: "Show hosts, services, connections, refusals, history and logs in a browser.",
        discussion: """
            Prints an address on this host's loopback, which lets one browser in, and then the next such address. The page \
            changes nothing, and ends with Ctrl-C. From another machine: MESH_HOST=ssh://USER@MACHINE mesh page.

            Exit codes: 1 the port can't be listened on.
            """)

    @Option(help: "The port on 127.0.0.1; a free one by default.") var port: UInt16?

    @OptionGroup var options: ReportOptions

    func run() throws {
        let (listener, port) = try listen()
        let isJSON = options.json
        let access = try PageAccess { word, isFirst in
            let address = "http://127.0.0.1:\(port)/\(word)"
            if !isFirst { StandardError.write("mesh: a browser has opened the page; for another one:\n") }
            let line = isJSON ? "\(JSON.object(["address": .text(address)]))\n" : address + "\n"
            try? StandardOutput.write(Array(line.utf8))
        }
        StandardError.write("mesh: this address opens the page once; Ctrl-C ends it\n")
        if getenv("SSH_CONNECTION") != nil {
            StandardError.write(
                "mesh: first, on your own machine: ssh -N -L \(port):127.0.0.1:\(port) THIS-HOST\n")
        }
        RunnerClient.forbidStart()
        let site = PageSite(access: access, directories: options.directories.value)
        mesh_release_start_memory()
        HTTPServer(listener: listener).serveRequests { request, _ in site.respond(to: request) }
    }

    private func listen() throws(CommandError) -> (listener: Int32, port: UInt16) {
        guard let (listener, boundPort) = Socket.listening(onPort: port ?? 0, isLoopback: true) else {
            throw CommandError(
                "127.0.0.1:\(port ?? 0) can't be listened on: \(errorText(errno))",
                fix: "choose another --port, or leave it out")
        }
        return (listener, boundPort)
    }
}
