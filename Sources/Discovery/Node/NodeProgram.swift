// mesh-node: one per user and host, started on demand, gone when nobody needs it.

import Glibc

package enum NodeProgram {
    /// Exit code of mesh's own failure.
    static let failure: Int32 = 125

    package static func run(_ arguments: [String]) -> Never { exit(status(arguments)) }

    /// The exit code, where there is nothing to serve, or no more.
    private static func status(_ arguments: [String]) -> Int32 {
        switch Array(arguments.dropFirst()) {
        case []: return Daemon.run(isForeground: false)
        case ["--foreground"]: return Daemon.run(isForeground: true)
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

    /// Prints a message for this process's starter, as long as that is there.
    static func printError(_ text: String) { say("mesh-node: \(text)") }

    /// A line on standard error, which is the node's log for its issuer.
    static func say(_ text: String) {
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
