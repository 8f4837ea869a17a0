// Prints warnings when a workload's private /run behaves differently from the host's.

struct PrivateRunDirectoryWarnings {
    enum WarningKind: Hashable {
        /// The workload has created a directory in /run, which only it can see.
        case privateDirectory
        /// An open was denied, because another process created or locked a file with that name first.
        case refusedOpen
        /// The workload has used a new file in its private /run, but another process took the same name in the host's /run. So
        /// the workload's file never appeared on the host.
        case conflict
        /// A file that the workload deleted remains on the host, because another process holds a lock on it.
        case keptLock
        /// A file that the workload deleted remains on the host, because another process has it open for writing or has just
        /// written to it.
        case keptOpen
        /// Another process has removed a file on which the workload holds a lock.
        case removedLock
        /// The workload has created a hard link, possibly for a lock based on link counts.
        case secondName
        /// The workload has renamed or hard-linked a file that another process created.
        case rename
        /// The workload has opened a file of SQLite's write-ahead log.
        case writeAheadLog
    }

    /// The kinds of warning already printed. Each is printed once, because a program that retries would repeat it.
    private var given: Set<WarningKind> = []

    /// Whether the workload may have acquired a lock while another process also held it.
    var hasLockConflict: Bool { given.contains(.conflict) }

    mutating func warnOnce(_ kind: WarningKind, about name: OSString, in directory: String) {
        guard given.insert(kind).inserted else { return }
        let path: String = "\(directory)/\(name)"
        let advice: String = "keep locks in /run/lock or another existing directory"
        let text: String =
            switch kind {
            case .privateDirectory:
                "only this workload sees its new directory \(path), so it can't serve as a lock; to share it with the "
                    + "host, add \(name) to run-directories"
            case .refusedOpen:
                "refused to open \(path), because another process created or locked it at the same moment; try again, or "
                    + advice
            case .conflict:
                "the program and another process created \(path) at the same moment, and both succeeded, so the launch "
                    + "will exit with an error; " + advice
            case .secondName:
                "\(path) has more links than the program made, so a lock that counts them fails; " + advice
            case .writeAheadLog:
                "\(path) is part of a database in WAL mode, which can lose commits if a process outside this workload "
                    + "opens it; move the database to another directory"
            case .rename:
                "the program gave another process's file the name \(path), but that isn't atomic here, so the file may "
                    + "keep other names; use a subdirectory for such files"
            case .keptOpen: "\(path) was not removed, because another process is writing to it"
            case .keptLock: "\(path) was not removed, because another process holds a lock on it; " + advice
            case .removedLock:
                "another process removed \(path) while the program held a lock on it, so that lock excludes nothing; "
                    + advice
            }
        StandardStreams.printError(text)
    }
}
