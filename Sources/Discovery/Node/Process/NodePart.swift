// Starts a part of mesh-node as a process of its own: the same executable, with a word that names the part.

import CLinuxShims
import Glibc
import SystemIO
import Transport

enum NodePart {
    /// Where a part finds the first descriptor that it is handed; the others follow.
    static let firstDescriptor: Int32 = 3

    /// - Parameters:
    ///   - descriptors: what the part is handed.
    ///   - log: takes the place of standard error.
    static func start(
        _ name: String, handing descriptors: [Int32], log: Int32? = nil
    ) throws(SystemError) -> pid_t {
        var start = ChildProcess(
            ["mesh-node", name], descriptors: [.null(STDIN_FILENO), .null(STDOUT_FILENO)])
        if let log { start.descriptors.append(.copy(log, to: STDERR_FILENO)) }
        // First out of each other's way, and no farther up than a low limit of open files allows.
        let top = (descriptors + [firstDescriptor + Int32(descriptors.count)]).max()! + 1
        let apart = descriptors.indices.map { top + Int32($0) }
        start.descriptors += zip(descriptors, apart).map { .copy($0, to: $1) }
        start.descriptors += apart.enumerated().map { .copy($1, to: firstDescriptor + Int32($0)) }
        start.descriptors += apart.map { .close($0) }
        // The node has blocked some, SIGTERM among them, which may end the part.
        start.program = "/proc/self/exe"
        start.unblocksSignals = true
        guard let processID = start.spawn() else { throw SystemError("start mesh-node \(name)", code: errno) }
        return processID
    }

    /// For the part itself, before all else: an exec doesn't close everything that the node has open.
    ///
    /// - Parameter count: how many descriptors it may be handed.
    static func keepOnly(_ count: Int32) throws(SystemError) {
        guard mesh_close_range(UInt32(firstDescriptor + count), .max) == 0 else {
            throw SystemError("close inherited file descriptors")
        }
    }
}
