import CLinuxShims
import Glibc
import SystemIO
import Workloads

extension PersistentStandardInput {
    /// Opens a terminal or pipe as the program's stdin, if the workload was deployed with a request for one. The launcher holds
    /// the other end open until the launcher exits, and never writes to that end.
    ///
    /// - Parameter program: the program's name, or empty in a single-program workload.
    /// - Returns: nil if no such input is requested.
    static func openStandardInput(forProgram program: String) throws(LaunchFailure) -> Int32? {
        switch MeshDirectorySetup.environmentVariable(variableName).flatMap({
            PersistentStandardInput(of: program, in: $0)
        })
        {
        case nil: return nil
        case .terminal:
            guard let pair = PseudoTerminalPair() else {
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
