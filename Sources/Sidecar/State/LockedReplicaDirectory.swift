import Glibc
import Primitives
import ReplicatedState
import StateFiles
import SystemIO
import Transport

/// A replica's numbered subdirectory (`slot-N`) in the workload's data directory, locked until the replica releases it or this
/// process exits. Each additional replica of the workload on this host takes the next free number.
///
/// `@unchecked Sendable`: `directory` is handed from one thread to another together with this value.
struct LockedReplicaDirectory: @unchecked Sendable {
    let number: UInt32
    let directory: StateDirectory
    /// The replica's name among the other replicas: 16 random bytes, generated when the directory is first used. A copy of the
    /// directory gets a new name.
    let name: [UInt8]

    /// Locks and returns the first subdirectory `slot-N` of `parent` that no other process has locked.
    static func lockFirstFreeDirectory(in parent: String) throws(SystemError) -> LockedReplicaDirectory {
        for number in 0..<UInt32(Limits.stateSlotsMaximum) {
            let directory: StateDirectory
            do { directory = try StateDirectory(path: "\(parent)/slot-\(number)") } catch {
                if error.isInUse { continue }
                let isClosed = [EACCES, EPERM].contains(error.code)
                let fix =
                    isClosed ? " (chown the directory to the launching user, or change MESH_STATE_DIR)" : ""
                throw SystemError("cannot save the state\(fix): \(error.stage)", code: error.code)
            }
            do {
                return LockedReplicaDirectory(
                    number: number, directory: directory, name: try directory.replicaName())
            } catch {
                throw SystemError(
                    "cannot determine the name of this state store replica: \(error.detail)", code: EIO)
            }
        }
        throw SystemError(
            "all \(Limits.stateSlotsMaximum) data directories in \(parent) are held by running replicas",
            code: EBUSY)
    }
}

extension Limits {
    /// The maximum number of replicas of one workload on one host.
    static let stateSlotsMaximum = 16
}
