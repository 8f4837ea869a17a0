// Starts another program by posix_spawn(3), which is safe beside threads, and waits for children.

import CLinuxShims
import Glibc

package struct ChildProcess {
    /// A change of the child's descriptors; they are made in their order.
    package enum Descriptor {
        case copy(Int32, to: Int32)
        case null(Int32)
        case close(Int32)
    }

    /// The process group, by which the signals of a terminal reach it.
    package enum Group {
        case inherited
        case own
        case ownSession
    }

    private let words: [String]
    /// The executable, where that isn't the first word. A name without a slash is looked for on the PATH.
    package var program: String?
    /// Nil for this process's own.
    package var variables: [String]?
    package var descriptors: [Descriptor]
    package var group = Group.inherited
    /// Whether the child gets the signals that this process has blocked.
    package var unblocksSignals = false

    /// POSIX_SPAWN_SETSID, a GNU extension of <spawn.h> that Swift's Glibc leaves out.
    private static let newSession: Int32 = 0x80

    package init(_ words: [String], descriptors: [Descriptor] = []) {
        self.words = words
        self.descriptors = descriptors
    }

    /// Nil with errno where it can't be started.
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
        let arguments = CStrings(words)
        let own = variables.map { CStrings($0) }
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

    /// Starts the program with a pipe in the place of one standard stream. The caller closes its own end.
    package func spawn(piping stream: Int32) -> (process: pid_t, pipe: Int32)? {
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

    /// Runs the program to its end. Returns its wait status, or nil with errno where it can't be started.
    package func run() -> Int32? { spawn().map { ChildProcess.wait(for: $0) } }

    /// As `run()`, with its standard output. After `limit` bytes the program finds that closed.
    package func output(upTo limit: Int) -> (status: Int32, bytes: [UInt8])? {
        guard let (process, pipe) = spawn(piping: STDOUT_FILENO) else { return nil }
        let bytes: [UInt8] = FileBytes.read(pipe, upTo: limit) ?? []
        close(pipe)
        return (ChildProcess.wait(for: process), bytes)
    }

    // MARK: Waiting

    /// The wait status of a child, once it has ended.
    ///
    /// - Parameter unknown: the result where there is no such child, as when SIGCHLD is ignored.
    @discardableResult
    package static func wait(for process: pid_t, unknown: Int32 = 0) -> Int32 {
        var status: Int32 = unknown
        while waitpid(process, &status, 0) < 0, errno == EINTR {}
        return status
    }

    /// - Parameter hasStalled: asked each second; true kills the child.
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

    /// A child's wait status; nil while it runs, and 0 where there is no such child.
    package static func reapIfEnded(_ process: pid_t) -> Int32? {
        var status: Int32 = 0
        return waitpid(process, &status, WNOHANG) == 0 ? nil : status
    }

    /// Does nothing for a number below 1, which kill(2) would take for many processes.
    package static func killAndReap(_ process: pid_t) {
        if process > 0, kill(process, SIGKILL) == 0 { wait(for: process) }
    }
}
