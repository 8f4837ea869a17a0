// Starts a component of mesh-node as a separate process: the same executable, with the component's name as its argument.

import CLinuxShims
import Glibc
import SystemIO
import Transport

enum NodeSubprocess {
    /// The descriptor number at which a child receives its first inherited descriptor. Any others follow consecutively.
    static let firstDescriptor: Int32 = 3

    /// Starts the component `name`, and returns its process ID.
    ///
    /// - Parameters:
    ///   - descriptors: the descriptors to pass to the child.
    ///   - log: the descriptor to use as the child's standard error.
    static func start(
        _ name: String, passingDescriptors descriptors: [Int32], standardError log: Int32? = nil
    ) throws(SystemError) -> pid_t {
        var start = ChildProcess(
            ["mesh-node", name], descriptors: [.null(STDIN_FILENO), .null(STDOUT_FILENO)])
        if let log { start.descriptors.append(.copy(log, to: STDERR_FILENO)) }
        // Copy the descriptors to temporary, unused numbers first, so that moving one to its final number can't overwrite
        // another. Keep the temporary numbers as low as possible, in case the open file limit is low.
        let top = (descriptors + [firstDescriptor + Int32(descriptors.count)]).max()! + 1
        let apart = descriptors.indices.map { top + Int32($0) }
        start.descriptors += zip(descriptors, apart).map { .copy($0, to: $1) }
        start.descriptors += apart.enumerated().map { .copy($1, to: firstDescriptor + Int32($0)) }
        start.descriptors += apart.map { .close($0) }
        // Unblock signals in the child. The child would otherwise inherit the node's signal mask, and SIGTERM couldn't terminate it.
        start.program = "/proc/self/exe"
        start.unblocksSignals = true
        guard let processID = start.spawn() else { throw SystemError("start mesh-node \(name)", code: errno) }
        return processID
    }

    /// Closes every descriptor whose number is above those deliberately passed to this child process. The child has also
    /// inherited any of the node's descriptors that aren't close-on-exec.
    ///
    /// - Parameter count: the maximum number of descriptors passed to the child.
    static func closeInheritedDescriptors(keeping count: Int32) throws(SystemError) {
        guard mesh_close_range(UInt32(firstDescriptor + count), .max) == 0 else {
            throw SystemError("close inherited file descriptors")
        }
    }
}
