// A connection to the command socket of a named instance's launcher. If several instances of the workload match, the one with the
// lowest number is chosen, and then the oldest.

import Glibc
import HostSupport
import SystemIO
import Workloads

package struct LauncherCommandConnection {
    let descriptor: Int32
    /// The workload's name, for display.
    package let workload: String
    /// The user who owns the workload's programs.
    let owner: UInt32

    /// Connects to the instance. Searches the instances' directories instead of querying their sidecars, which may be restarting.
    package init(of name: String, in paths: MeshPaths) throws(CommandError) {
        var found: [(instance: Instance, socket: Int32)] = []
        for directory in Instance.allInstanceDirectories(in: paths) {
            let instance = Instance(directory: directory, status: .failure(.gone), paths: paths)
            guard instance.matchesName(name) else { continue }
            let path = directory + "/" + MeshPaths.ordersSocketName
            if let socket = Socket.makeConnected(to: path, .packets, isBlocking: true) {
                found.append((instance, socket))
            }
        }
        func instanceSortKey(_ instance: Instance) -> (UInt32, UInt64) {
            (
                instance.number ?? .max,
                Instance.readLauncherPIDAndStartTime(in: instance.directory)?.begun ?? .max
            )
        }
        guard let first = found.min(by: { instanceSortKey($0.instance) < instanceSortKey($1.instance) })
        else {
            throw LauncherCommandConnection.notFoundError(name, in: paths)
        }
        for other in found where other.socket != first.socket { close(other.socket) }
        let workloads = Set(found.map(\.instance.workload)).sorted()
        guard workloads.count == 1 else {
            close(first.socket)
            throw CommandError(
                "\"\(name)\" matches several workloads",
                fix: "use one of: \(workloads.joined(separator: ", "))"
            )
        }
        descriptor = first.socket
        workload = first.instance.workload
        owner = FileStatus(first.instance.directory)?.owner ?? geteuid()
    }

    private static func notFoundError(_ name: String, in paths: MeshPaths) -> CommandError {
        do throws(CommandError) {
            let running = try Instance.instances(matching: name, in: paths)
            return CommandError(
                "\(running[0].workload) is not accepting requests: "
                    + "it was started by an earlier release, or is stopping",
                fix: "restart it")
        } catch { return error }
    }
}
