// The start of another program, by posix_spawn(3). Launches fork instead, since they build namespaces before they execute.

import CLinuxShims
import Glibc

package struct ProgramStart {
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
        (self.words, self.descriptors) = (words, descriptors)
    }

    /// Nil with errno where it can't be started.
    package func run() -> pid_t? {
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
            group == .own ? POSIX_SPAWN_SETPGROUP : group == .ownSession ? ProgramStart.newSession : 0
        posix_spawnattr_setflags(
            &attributes, Int16(grouping | (unblocksSignals ? POSIX_SPAWN_SETSIGMASK : 0)))
        let (arguments, own) = (CStrings(words), variables.map { CStrings($0) })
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

    /// The wait status of a child, once it has ended.
    package static func wait(for process: pid_t) -> Int32 {
        var status: Int32 = 0
        while waitpid(process, &status, 0) < 0, errno == EINTR {}
        return status
    }
}
