// The descriptors above the standard streams that the parent process left open, as with `cat <(…)`, `3<file` or make's jobserver.
//
// The program inherits pipes, regular files, terminals and harmless devices such as /dev/null. All others are closed, because
// they could bypass the sidecar: for example sockets, network devices, process descriptors, kernel pseudo-files, and directories
// (through which masked files could be opened).

import CLinuxShims
import Glibc
import Primitives
import SystemIO

struct InheritedDescriptors {
    /// The descriptors that the program inherits.
    private(set) var kept: [Int32] = []
    /// The descriptors that were closed, with their kinds.
    private var closed: [(descriptor: Int32, kind: String)] = []

    /// Classifies all open descriptors and closes the unsafe ones. Must be called before this process opens anything.
    static func classifyAndCloseUnsafeDescriptors() -> InheritedDescriptors {
        var handed = InheritedDescriptors()
        for descriptor in FileBytes.entryNames(inDirectory: "/proc/self/fd").compactMap({ Int32($0) })
            .sorted()
        where descriptor > 2 {
            let flags = fcntl(descriptor, F_GETFD)
            // Skip the directory listing's own descriptor, which is now closed, and close-on-exec ones, which weren't meant to be
            // inherited.
            guard flags >= 0, flags & FD_CLOEXEC == 0 else { continue }
            if let kind = typeDescriptionIfUnsafe(descriptor) {
                handed.closed.append((descriptor, kind))
            } else {
                handed.kept.append(descriptor)
            }
        }
        FileDescriptorCleanup.closeAll(but: handed.kept)
        return handed
    }

    /// Returns a description of the descriptor's type if the program must not inherit it; otherwise nil.
    private static func typeDescriptionIfUnsafe(_ descriptor: Int32) -> String? {
        var status = stat()
        guard fstat(descriptor, &status) == 0 else { return "not a file" }
        switch status.st_mode & S_IFMT {
        case S_IFIFO: return nil
        case S_IFREG: return mesh_is_of_kernel(descriptor) == 0 ? nil : "a kernel pseudo-file"
        case S_IFCHR:
            // Allow terminals, and the harmless mem(4) devices: null, zero, full, random and urandom.
            let isHarmless = status.st_rdev >> 8 == 1 && [3, 5, 7, 8, 9].contains(status.st_rdev & 0xFF)
            return isHarmless || isatty(descriptor) == 1 ? nil : "a device"
        case S_IFSOCK: return "a socket"
        case S_IFDIR: return "a directory"
        default: return "not a file"
        }
    }

    /// Warns about closed descriptors that the program seems to expect. The rest were presumably leaked by the parent process.
    func warnAboutClosedDescriptors(expectedBy plan: LaunchPlan) {
        for (descriptor, kind) in closed
        where InheritedDescriptors.isDescriptorMentioned(
            descriptor, inCommand: plan.command, orEnvironment: plan.environment)
        {
            StandardStreams.printError(
                "descriptor \(descriptor) is \(kind) and is not inherited: it could bypass the sidecar"
            )
        }
    }

    /// Returns whether an argument or variable appears to refer to `descriptor`, as in `/dev/fd/5`, `--passphrase-fd 5` or
    /// `NODE_CHANNEL_FD=5`.
    static func isDescriptorMentioned(
        _ descriptor: Int32, inCommand command: [OSString], orEnvironment environment: [OSString]
    )
        -> Bool
    {
        let words = command.prefix(wordsMaximum).map { $0.description.lowercased() }
        let pairs = zip([""] + words, words)
        if pairs.contains(where: { before, word in
            (word.includes("fd") || before.hasSuffix("fd")) && isNumberMentioned(descriptor, in: word)
        }) {
            return true
        }
        return environment.contains { variable in
            let parts = variable.description.split(separator: "=", maxSplits: 1)
            guard parts.count == 2 else { return false }
            let name = parts[0].uppercased()
            return (name.includes("FD") || name.includes("SOCKET"))
                && isNumberMentioned(descriptor, in: String(parts[1]))
        }
    }

    private static let wordsMaximum = 256

    private static func isNumberMentioned(_ descriptor: Int32, in text: String) -> Bool {
        text.split { !$0.isNumber }.contains { Int32($0) == descriptor }
    }
}
