// The descriptors that the caller left open above the standard streams: `cat <(…)`, `3<file`, make's jobserver.
//
// Pipes, files and terminals are the program's. All else is closed, since it may lead around the sidecar: a socket,
// the descriptor of a directory (from which what lies under a mask can be opened), of a network device, of a process.

import CLinuxShims
import Glibc
import Primitives
import SystemIO

struct InheritedDescriptors {
    /// The descriptors that the program gets.
    private(set) var kept: [Int32] = []
    /// The descriptors that were closed, with their kinds.
    private var closed: [(descriptor: Int32, kind: String)] = []

    /// Inspects all open descriptors. Called before this process opens anything.
    static func take() -> InheritedDescriptors {
        var handed = InheritedDescriptors()
        for descriptor in FileBytes.names(in: "/proc/self/fd").compactMap({ Int32($0) }).sorted()
        where descriptor > 2 {
            let flags = fcntl(descriptor, F_GETFD)
            // The listing's own descriptor is closed again, and a library's wasn't meant to be handed on.
            guard flags >= 0, flags & FD_CLOEXEC == 0 else { continue }
            if let kind = wayAround(descriptor) {
                handed.closed.append((descriptor, kind))
            } else {
                handed.kept.append(descriptor)
            }
        }
        Descriptors.closeAll(but: handed.kept)
        return handed
    }

    /// The descriptor's kind, if the program can't have it.
    private static func wayAround(_ descriptor: Int32) -> String? {
        var status = stat()
        guard fstat(descriptor, &status) == 0 else { return "not a file" }
        switch status.st_mode & S_IFMT {
        case S_IFIFO: return nil
        case S_IFREG: return mesh_is_of_kernel(descriptor) == 0 ? nil : "a kernel pseudo-file"
        case S_IFCHR:
            // Beside terminals those of mem(4): null, zero, full, random and urandom.
            let isHarmless = status.st_rdev >> 8 == 1 && [3, 5, 7, 8, 9].contains(status.st_rdev & 0xFF)
            return isHarmless || isatty(descriptor) == 1 ? nil : "a device"
        case S_IFSOCK: return "a socket"
        case S_IFDIR: return "a directory"
        default: return "not a file"
        }
    }

    /// Names the closed descriptors that the program seems to expect. A careless parent left the others open.
    func warn(to plan: LaunchPlan) {
        for (descriptor, kind) in closed
        where InheritedDescriptors.isNamed(descriptor, by: plan.command, plan.environment) {
            StandardStreams.printError(
                "descriptor \(descriptor) is \(kind) and is not inherited: it could bypass the sidecar"
            )
        }
    }

    /// Whether a word or variable that speaks of descriptors has this number: `/dev/fd/5`, `--passphrase-fd 5`,
    /// `NODE_CHANNEL_FD=5`.
    static func isNamed(_ descriptor: Int32, by command: [SystemText], _ environment: [SystemText]) -> Bool {
        let words = command.prefix(wordsMaximum).map { $0.description.lowercased() }
        let pairs = zip([""] + words, words)
        if pairs.contains(where: { before, word in
            (word.includes("fd") || before.hasSuffix("fd")) && has(descriptor, word)
        }) {
            return true
        }
        return environment.contains { variable in
            let parts = variable.description.split(separator: "=", maxSplits: 1)
            guard parts.count == 2 else { return false }
            let name = parts[0].uppercased()
            return (name.includes("FD") || name.includes("SOCKET")) && has(descriptor, String(parts[1]))
        }
    }

    private static let wordsMaximum = 256

    private static func has(_ descriptor: Int32, _ text: String) -> Bool {
        text.split { !$0.isNumber }.contains { Int32($0) == descriptor }
    }
}
