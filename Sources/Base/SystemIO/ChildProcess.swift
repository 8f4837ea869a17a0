// Starts another program with posix_spawn(3), which is safe in a multithreaded process, and waits for children.

import CLinuxShims
import Glibc

package struct ChildProcess {
    /// An action on the child's file descriptors. The actions are applied in order.
    package enum DescriptorAction {
        case copy(Int32, to: Int32)
        case null(Int32)
        case close(Int32)
    }

    /// The child's process group, which determines whether signals from the terminal reach it.
    package enum ProcessGroup {
        case inherited
        case own
        case ownSession
    }

    private let words: [String]
    /// The executable, if it differs from the first argument. A name without a slash is looked up on the PATH.
    package var program: String?
    /// The child's environment variables; nil to inherit this process's environment.
    package var variables: [String]?
    package var descriptors: [DescriptorAction]
    package var group = ProcessGroup.inherited
    /// Whether the child starts with an empty signal mask, instead of inheriting this process's blocked signals.
    package var unblocksSignals = false

    /// POSIX_SPAWN_SETSID, a GNU extension of <spawn.h> that Swift's Glibc leaves out.
    private static let newSession: Int32 = 0x80

    package init(_ words: [String], descriptors: [DescriptorAction] = []) {
        self.words = words
        self.descriptors = descriptors
    }

    /// Starts the program. Returns its process id, or nil with errno set if it can't be started.
    package func spawn() -> pid_t? {
        var actions = posix_spawn_file_actions_t()
        posix_spawn_file_actions_init(&actions)
        for change in descriptors {
            switch change {
            case .copy(let from, let to): posix_spawn_file_actions_adddup2(&actions, from, to)
            case .null(let place): posix_spawn_file_actions_addopen(&actions, place, "/dev/null", O_RDWR, 0)
            case .close(let place): posix_spawn_file_actions_addclose(&actions, place)
            }
        }
        var attributes = posix_spawnattr_t()
        posix_spawnattr_init(&attributes)
        var none = sigset_t()
        sigemptyset(&none)
        posix_spawnattr_setsigmask(&attributes, &none)
        let grouping =
            group == .own ? POSIX_SPAWN_SETPGROUP : group == .ownSession ? ChildProcess.newSession : 0
        posix_spawnattr_setflags(
            &attributes, Int16(grouping | (unblocksSignals ? POSIX_SPAWN_SETSIGMASK : 0)))
        let arguments = CStringArray(words)
        let own = variables.map { CStringArray($0) }
        var process: pid_t = 0
        let code = posix_spawnp(
            &process, program ?? words[0], &actions, &attributes, arguments.pointers,
            own?.pointers ?? mesh_environment())
        arguments.free()
        own?.free()
        posix_spawnattr_destroy(&attributes)
        posix_spawn_file_actions_destroy(&actions)
        errno = code
        return code == 0 ? process : nil
    }

    /// Starts the program with the standard stream `stream` connected to a pipe. Returns nil on failure. The returned end of the
    /// pipe must be closed after use.
    package func spawnWithPipe(onStandardStream stream: Int32) -> (process: pid_t, pipe: Int32)? {
        var ends: [Int32] = [-1, -1]
        guard mesh_pipe(&ends) == 0 else { return nil }
        for end in ends { _ = fcntl(end, F_SETFL, 0) }
        if stream == STDIN_FILENO { ends.reverse() }
        var piped: ChildProcess = self
        piped.descriptors.append(.copy(ends[1], to: stream))
        defer { close(ends[1]) }
        if let process = piped.spawn() { return (process, ends[0]) }
        close(ends[0])
        return nil
    }

    /// Runs the program until it exits. Returns its wait status, or nil with errno set if it can't be started.
    package func run() -> Int32? { spawn().map { ChildProcess.wait(for: $0) } }

    /// Runs the program until it exits, and returns its wait status and standard output, or nil if it can't be started. The
    /// output pipe is closed after `limit` bytes.
    package func runCapturingOutput(upTo limit: Int) -> (status: Int32, bytes: [UInt8])? {
        guard let (process, pipe) = spawnWithPipe(onStandardStream: STDOUT_FILENO) else { return nil }
        let bytes: [UInt8] = FileBytes.read(pipe, upTo: limit) ?? []
        close(pipe)
        return (ChildProcess.wait(for: process), bytes)
    }

    // MARK: Waiting

    /// Waits for a child to exit, and returns its wait status.
    ///
    /// - Parameter unknown: the result if there is no such child, as when SIGCHLD is ignored.
    @discardableResult
    package static func wait(for process: pid_t, statusIfNoChild unknown: Int32 = 0) -> Int32 {
        var status: Int32 = unknown
        while waitpid(process, &status, 0) < 0, errno == EINTR {}
        return status
    }

    /// Waits for a child to exit, and returns its wait status. Calls `hasStalled` every second, and kills the child if it returns true.
    package static func wait(for process: pid_t, killingIf hasStalled: () -> Bool) -> Int32 {
        let pidfd: Int32 = mesh_pidfd_open(process)
        defer { if pidfd >= 0 { close(pidfd) } }
        while true {
            if let status = reapIfEnded(process) { return status }
            if Poll.wait(for: .input(pidfd), milliseconds: 1_000) == .timedOut, hasStalled() {
                kill(process, SIGKILL)
            }
        }
    }

    /// Reaps a child without blocking. Returns its wait status, nil if it is still running, or 0 if there is no such child.
    package static func reapIfEnded(_ process: pid_t) -> Int32? {
        var status: Int32 = 0
        return waitpid(process, &status, WNOHANG) == 0 ? nil : status
    }

    /// Kills and reaps a child. Does nothing for a process id below 1, which kill(2) would interpret as a set of processes.
    package static func killAndReap(_ process: pid_t) {
        if process > 0, kill(process, SIGKILL) == 0 { wait(for: process) }
    }
}
