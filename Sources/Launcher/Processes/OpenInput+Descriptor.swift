import CLinuxShims
import Glibc
import SystemIO
import Workloads

extension OpenInput {
    /// Opens the input that the order asks for. The launcher keeps the other end open until it exits, and never writes to it.
    ///
    /// - Parameter program: empty in a workload with a single program.
    /// - Returns: nil if the program has no such input.
    static func descriptor(for program: String) throws(LaunchFailure) -> Int32? {
        switch Directories.environment(variableName).flatMap({ OpenInput(of: program, in: $0) }) {
        case nil: return nil
        case .terminal:
            guard let pair = TerminalPair() else {
                throw LaunchFailure(
                    "cannot open a terminal: \(errorText(errno))",
                    fix: "mount /dev/pts, or remove the key tty")
            }
            return pair.slave
        case .pipe:
            var ends: [Int32] = [-1, -1]
            try checked(mesh_pipe(&ends), "pipe")
            _ = fcntl(ends[0], F_SETFL, 0)
            return ends[0]
        }
    }
}
