// Tells the user about each case in which a workload's /run doesn't behave as the host's does.

struct RunNotices {
    enum Kind: Hashable {
        /// The workload has made a directory.
        case privateDirectory
        /// An open was refused, because another process had the name first.
        case refusedOpen
        /// The workload has used an entry that never got its name on the host.
        case conflict
        /// The host keeps a file that the workload has removed.
        case keptLock
        /// The same, because another process has the file open for writing.
        case keptOpen
        /// Another process has removed a file on which the workload holds a lock.
        case removedLock
        /// The workload has made a hard link, perhaps as a lock that counts links.
        case secondName
        /// The workload has renamed a file that another process made.
        case rename
        /// The workload has opened a file of SQLite's write-ahead log.
        case writeAheadLog
    }

    /// A program that retries would repeat the same notice, so each kind appears once.
    private var given: Set<Kind> = []

    /// Whether the workload may have taken a lock that another process held, too.
    var hasConflict: Bool { given.contains(.conflict) }

    mutating func give(_ kind: Kind, about name: SystemText, in directory: String) {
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
