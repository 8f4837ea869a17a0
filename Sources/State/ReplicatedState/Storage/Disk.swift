// The interface between the core and the disk: one directory of files, accessed by one thread at a time in the sidecar's state
// process, and simulated in the tests.
//
// Theory of operation
//
//   The core emits jobs as effects, each a list of operations. The disk performs the jobs, and each job's operations, strictly in
//   order, and stops a job at its first failure. It returns one outcome per job, in the same order. So "write, then sync, then
//   report" is one job and one handoff between threads, and needs no locks.
//
//   The core assumes only the following. Data written before a successful sync survives any crash. A rename or removal is durable
//   after the directory's next sync. After a crash, each byte of an unsynced write has either its old or its new value. A read
//   may return anything, because disks degrade. After a failed sync, the state of the data is unknown: the kernel may have
//   dropped it and report success the next time (Rebello et al. 2020, "Can Applications Recover from fsync Failures?"). So a
//   failed sync of a file is never retried.

package struct DiskJobID: Hashable, Sendable {
    package var number: UInt64
    package init(number: UInt64) { self.number = number }
}

package struct DiskJob: Equatable, Sendable {
    package var id: DiskJobID
    package var operations: [DiskOperation]

    package init(id: DiskJobID, operations: [DiskOperation]) {
        self.id = id
        self.operations = operations
    }
}

/// An operation in the disk's directory. `file` is a plain name, without a slash.
package enum DiskOperation: Hashable, Sendable {
    /// Lists the regular files in the directory, except its lock file. The answer is `files`.
    case list
    /// Reads up to `count` bytes, fewer at the end of the file. The answer is `bytes`. A missing file reads as empty.
    case read(file: String, offset: Int, count: Int)
    /// Writes all the bytes or fails. Creates the file if necessary, and never truncates it.
    case write(file: String, offset: Int, [UInt8])
    /// Creates the file if necessary and allocates at least `size` bytes, so that writes within them need no more space and don't
    /// change the file's size.
    case preallocate(file: String, size: Int)
    /// Makes all data written to the file durable (fdatasync). Fails if the file doesn't exist.
    case sync(file: String)
    /// Renames a file, replacing any file with the new name.
    case rename(from: String, to: String)
    /// Removes a file. Succeeds if the file doesn't exist.
    case remove(file: String)
    /// Makes all previous renames, removals and file creations durable.
    case syncDirectory
}

package enum DiskOperationResult: Equatable, Sendable {
    case done
    case bytes([UInt8])
    case files([DiskFileInfo])
}

package struct DiskFileInfo: Hashable, Sendable {
    package var name: String
    package var size: Int

    package init(name: String, size: Int) {
        self.name = name
        self.size = size
    }
}

package struct DiskFailure: Error, Hashable, Sendable {
    package enum Kind: Sendable {
        /// The disk is full or a quota is exceeded (ENOSPC, EDQUOT), which may be temporary.
        case noSpace
        /// Permission was denied. The file itself may be intact.
        case barred
        /// The process is out of memory or file descriptors. The file itself may be intact.
        case exhausted
        /// Any other error, after which the disk or directory can't be trusted.
        case failed
    }
    package var kind: Kind
    /// The operation, its file, and the system's error message.
    package var detail: String

    package init(_ kind: Kind, detail: String) {
        self.kind = kind
        self.detail = detail
    }
}

/// The result of one job.
package struct DiskJobOutcome: Equatable, Sendable {
    package var job: DiskJobID
    /// The answers of the operations that succeeded: all, or those before the one that failed.
    package var answers: [DiskOperationResult]
    package var failure: DiskFailure?

    package init(job: DiskJobID, answers: [DiskOperationResult], failure: DiskFailure? = nil) {
        self.job = job
        self.answers = answers
        self.failure = failure
    }
}
