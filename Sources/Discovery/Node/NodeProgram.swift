// The entry point of mesh-node. Normally a user has one node per host, which starts on demand and exits when it isn't needed.

import Glibc

package enum NodeProgram {
    /// The exit code for a failure of mesh itself.
    static let failure: Int32 = 125

    package static func run(_ arguments: [String]) -> Never { exit(runAndReturnExitCode(arguments)) }

    /// Runs the mode that the arguments select, and returns the exit code if that mode returns.
    private static func runAndReturnExitCode(_ arguments: [String]) -> Int32 {
        switch Array(arguments.dropFirst()) {
        case []: return NodeDaemon.run(isForeground: false)
        case ["--foreground"]: return NodeDaemon.run(isForeground: true)
        case ["issuer"]: return IssuerProgram.run()
        case ["rendezvous"]: return RendezvousProgram.run()
        case ["--help"], ["-h"]:
            print(usage)
            return 0
        case let other:
            printError("unknown arguments: \(other.joined(separator: " "))\n\(usage)")
            return failure
        }
    }

    /// Prints an error to standard error, where the process that started the node can see it until the node detaches.
    static func printError(_ text: String) { writeLogLine("mesh-node: \(text)") }

    /// Writes a line to standard error. For the issuer, this goes to the node's log.
    static func writeLogLine(_ text: String) {
        let line = Array("\(text)\n".utf8)
        _ = write(STDERR_FILENO, line, line.count)
    }

    private static let usage = """
        usage: mesh-node [--foreground]

        Serves topics and certificates to this user's workloads on this host. mesh-launch starts
        the node on demand. It exits after 10 s idle, or immediately if a node is already running.

          --foreground   log to standard error too

        Environment: MESH_RUNTIME_DIR, MESH_STATE_DIR (see `mesh check`);
        MESH_LEAF_SECONDS shortens the one-hour certificate lifetime, for tests.
        """
}
