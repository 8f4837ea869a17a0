// Implements `mesh-launch --inside-ids COMMAND …`, which runs a command as root in a user namespace that maps the current user's
// subordinate IDs. `mesh image` and `mesh volume` use it to unpack and delete files owned by those IDs. Without a command, it
// prints the number of mapped IDs.

import CLinuxShims
import Glibc
import SystemIO

enum SubordinateIDsCommand {
    static let subcommand = "--inside-ids"

    static func run(arguments given: [OSString]) -> Never {
        do throws(LaunchFailure) {
            var words = given
            let own = DirectorySandbox(taking: &words)
            let account = UnixAccount.current()
            let identity = try IDMappingPlan.forAccessingImageFiles(as: account)
            guard !words.isEmpty else {
                let count = identity.users.reduce(0) { $0 + UInt64($1.count) }
                StandardStreams.write(Array("\(count)\n".utf8), to: 1)
                exit(0)
            }
            // Root needs no user namespace, because it can already use all IDs.
            if account.userID == 0 {
                try own.enter()
                execute(words)
            }
            try runInUserNamespace(identity, words, own)
        } catch {
            StandardStreams.printError(error.description)
            exit(error.exitCode)
        }
    }

    private static func runInUserNamespace(
        _ identity: IDMappingPlan, _ words: [OSString], _ directory: DirectorySandbox
    ) throws(LaunchFailure) -> Never {
        let namespace: Int32 = try UserNamespace.create(identity)
        let child: pid_t = try ProgramSpawner.fork("a process", parentDeathSignal: SIGKILL) {
            do throws(LaunchFailure) {
                try UserNamespace.enter(namespace)
                try directory.enter()
            } catch {
                StandardStreams.printError(error.description)
                _exit(ExitCode.ownFailure)
            }
            execute(words)
        }
        switch WaitStatus(raw: ChildProcess.wait(for: child)) {
        case .exited(let code): exit(code)
        case .killed(let signal): exit(128 + signal)
        case .stopped, .continued: exit(ExitCode.ownFailure)
        }
    }

    private static func execute(_ words: [OSString]) -> Never {
        _ = mesh_execute(
            words[0].cString, CStringArray(words).pointers, CStringArray(OSString.environment()).pointers)
        StandardStreams.printError("cannot execute \(words[0]): \(errorText(errno))")
        _exit(ExitCode.notFound)
    }
}
