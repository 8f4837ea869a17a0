import ArgumentParser
import CLinuxShims
import Glibc
import HostClient
import HostSupport
import StatusPage
import SystemIO

struct Page: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "page",
        abstract: "Show hosts, services, connections, refusals, history and logs in a browser.",
        discussion: """
            Prints a single-use URL on this host's loopback address, and a new URL each time one is used. \
            The page is read-only. Press Ctrl-C to stop. From another machine, run \
            MESH_HOST=ssh://USER@MACHINE mesh page.

            Exit codes: 1 cannot listen on the port.
            """)

    @Option(help: "Port on 127.0.0.1 (default: a free port).") var port: UInt16?

    @OptionGroup var options: ReportOptions

    func run() throws {
        let (listener, port) = try openListener()
        let isJSON = options.json
        let access = try StatusPageAuthenticator { word, isFirst in
            let address = "http://127.0.0.1:\(port)/\(word)"
            if !isFirst {
                StandardError.write("mesh: a browser has opened the page; URL for another browser:\n")
            }
            let line = isJSON ? "\(JSON.object(["address": .text(address)]))\n" : address + "\n"
            try? StandardOutput.write(Array(line.utf8))
        }
        StandardError.write(
            "mesh: this URL of the status page works only once; press Ctrl-C to stop serving\n")
        if getenv("SSH_CONNECTION") != nil {
            StandardError.write(
                "mesh: first, on your own machine: ssh -N -L \(port):127.0.0.1:\(port) THIS-HOST\n")
        }
        RunnerClient.forbidStartingRunner()
        let site = StatusPageRouter(access: access, directories: options.directories.value)
        mesh_release_start_memory()
        HTTPServer(listener: listener).serveRequests { request, _ in site.respond(to: request) }
    }

    private func openListener() throws(CommandError) -> (listener: Int32, port: UInt16) {
        guard let (listener, boundPort) = Socket.openTCPListener(onPort: port ?? 0, isLoopback: true) else {
            throw CommandError(
                "cannot listen on 127.0.0.1:\(port ?? 0): \(errorText(errno))",
                fix: "choose another --port, or omit it")
        }
        return (listener, boundPort)
    }
}
