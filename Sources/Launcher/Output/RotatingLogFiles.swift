// The log files that store a workload's output. They are appended to, and rotated when full.
//
// Output that can't be written is dropped and counted, without any error to the program. The next successful write is preceded by
// an entry that reports the number of bytes lost.

import Glibc
import Identity
import Primitives
import Workloads

struct RotatingLogFiles {
    private let path: String
    private let keeping: OutputRetention
    /// The lock on the log directory, held until this process exits.
    private let lock: Int32
    /// The current log file, or -1 if it couldn't be opened.
    private var file: Int32 = -1
    private var size: UInt64 = 0
    /// The number of output bytes dropped since the last successful write, and the errno of the failure.
    private var lost: (count: Int, code: Int32)?
    private var hasComplained = false

    /// Locks the workload's first log directory that no other instance is using, and appends to the log there.
    ///
    /// - Parameter program: the name of the program, if the workload has several.
    init(
        _ workload: WorkloadName, _ keeping: OutputRetention, in paths: MeshPaths, owner: uid_t,
        program: String? = nil
    ) throws(LaunchFailure) {
        self.keeping = keeping
        let parent = paths.logDirectory(workload)
        for number in 0..<Limits.outputDirectoriesMaximum {
            let directory = "\(parent)/\(MeshPaths.instanceLogDirectoryName(number, program: program))"
            try MeshDirectorySetup.createPrivateDirectory(
                directory, owner: owner, overrideVariable: "MESH_STATE_DIR")
            let lockPath = directory + "/" + MeshPaths.outputLockName
            let lock = try checked(
                open(lockPath, O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0o600), "cannot create \(lockPath)")
            guard RotatingLogFiles.tryLock(lock) else {
                close(lock)
                continue
            }
            self.lock = lock
            path = directory + "/" + MeshPaths.outputName
            reopen()
            return
        }
        throw LaunchFailure(
            "too many instances of \(workload) are writing logs: \(Limits.outputDirectoriesMaximum)",
            fix: "stop some of them")
    }

    /// Tries to lock the file with fcntl, because children don't inherit such a lock and others can test it without acquiring it.
    private static func tryLock(_ lock: Int32) -> Bool {
        var whole = flock()
        whole.l_type = Int16(F_WRLCK)
        whole.l_whence = Int16(SEEK_SET)
        return fcntl(lock, F_SETLK, &whole) == 0
    }

    /// The descriptors that child processes must close.
    var descriptors: [Int32] { [lock, file].filter { $0 >= 0 } }

    // MARK: Writing

    /// Appends log entries, rotating the files first if necessary.
    ///
    /// - Parameters:
    ///   - entries: complete, formatted entries.
    ///   - count: the number of bytes of program output in them.
    mutating func append(_ entries: ArraySlice<UInt8>, outputByteCount count: Int, at time: WallTime) {
        guard !entries.isEmpty else { return }
        if size > 0, size + UInt64(entries.count) > keeping.bytes { rotate() }
        if file < 0 { reopen() }
        if let lost {
            let why = "lost \(lost.count) bytes: \(errorText(lost.code))\n"
            guard write(Array((OutputLine.entryPrefix(time, .mesh, isWhole: true) + why.utf8))[...]) else {
                return recordDroppedBytes(count)
            }
            self.lost = nil
        }
        if !write(entries) { recordDroppedBytes(count) }
    }

    private mutating func recordDroppedBytes(_ count: Int) {
        let code = errno
        if !hasComplained {
            hasComplained = true
            StandardStreams.printError("discarding output: cannot write \(path): \(errorText(code))")
        }
        lost = ((lost?.count ?? 0) + count, code)
    }

    /// Writes all bytes or none: a partial write would end inside an entry.
    private mutating func write(_ bytes: ArraySlice<UInt8>) -> Bool {
        guard file >= 0 else { return false }
        var rest = bytes
        while !rest.isEmpty {
            let count = rest.withUnsafeBytes { Glibc.write(file, $0.baseAddress, $0.count) }
            if count < 0, errno == EINTR { continue }
            guard count > 0 else {
                let code = errno
                // Remove the partial write. Measure from the actual end, because another process may have truncated the file.
                let written = bytes.count - rest.count
                if written > 0 { ftruncate(file, lseek(file, 0, SEEK_END) - off_t(written)) }
                errno = code
                return false
            }
            rest = rest.dropFirst(count)
        }
        size += UInt64(bytes.count)
        return true
    }

    // MARK: Rotation

    private mutating func rotate() {
        for number in stride(from: Int(keeping.files) - 1, through: 1, by: -1) {
            rename(number == 1 ? path : "\(path).\(number - 1)", "\(path).\(number)")
        }
        if keeping.files == 1 { unlink(path) }
        if file >= 0 { close(file) }
        file = -1
        reopen()
    }

    private mutating func reopen() {
        file = open(path, O_RDWR | O_CREAT | O_APPEND | O_CLOEXEC | O_NOFOLLOW, 0o600)
        guard file >= 0 else { return }
        size = UInt64(max(0, lseek(file, 0, SEEK_END)))
        // Terminate a partial last entry, which a machine crash may have left.
        var last: UInt8 = 0
        if size > 0, pread(file, &last, 1, off_t(size - 1)) == 1, last != UInt8(ascii: "\n") {
            _ = write([UInt8(ascii: "\n")])
        }
    }
}

extension Limits {
    /// The maximum number of instances of one workload whose output is logged.
    package static let outputDirectoriesMaximum = 256
}
