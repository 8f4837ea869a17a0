// Runs the commands that print secrets, caches their output, and masks the secrets in this process's messages.
//
// A secret is read from a pipe, so it never appears in an argument. The command retains the terminal, so that it can prompt for a
// passphrase.

import CLinuxShims
import Glibc
import Synchronization
import SystemIO
import Workloads

package enum SecretCommandExecutor {
    package static let bytesMaximum = 1 << 20
    /// The minimum length of a masked value. Masking shorter values, such as ports and `true`, would hide half of a message.
    private static let hiddenBytesMinimum = 6

    private static let outputs = Mutex<[SecretCommand: [UInt8]]>([:])
    private static let hidden = Mutex<Set<String>>([])

    /// Returns a command's output, or nil if none is cached.
    package static func cachedOutput(_ command: SecretCommand) -> [UInt8]? {
        outputs.withLock { $0[command] }
    }

    /// All cached outputs, by command.
    package static var all: [SecretCommand: [UInt8]] { outputs.withLock { $0 } }

    /// Caches the output of a command that ran on another machine, so that it isn't run here.
    package static func cacheOutput(_ output: [UInt8], of command: SecretCommand) {
        outputs.withLock { $0[command] = output }
    }

    package static func output(of command: SecretCommand) throws(CommandError) -> [UInt8] {
        if let known = cachedOutput(command) { return known }
        let (status, output) = try run(command)
        let fix = "run the command manually, and see docs/guides/secrets.md"
        let problem: String? =
            if output.count > bytesMaximum {
                "printed more than \(bytesMaximum) bytes"
            } else if status & 0x7F != 0 { "was killed by signal \(status & 0x7F)" } else if status != 0 {
                "failed with exit code \(status >> 8)"
            } else if output.isEmpty { "printed nothing" } else { nil }
        if let problem {
            throw CommandError("\(command.subject): \(command.words[0]) \(problem)", fix: fix, exitCode: 2)
        }
        outputs.withLock { $0[command] = output }
        return output
    }

    private static func run(_ command: SecretCommand) throws(CommandError) -> (status: Int32, output: [UInt8])
    {
        let program = command.words[0]
        let search = getenv("PATH").map { String(cString: $0) } ?? ""
        guard ProgramSearch.findExecutable(program, directory: command.directory, searchPath: search) != nil
        else {
            throw CommandError(
                "\(command.subject) needs the program \(program), which isn't installed",
                fix: "install it; only this machine needs it (docs/guides/secrets.md)", exitCode: 2)
        }
        let words = ["/bin/sh", "-c", "cd \"$0\" && exec \"$@\"", command.directory] + command.words
        guard let (status, output) = ChildProcess(words).runCapturingOutput(upTo: bytesMaximum + 1) else {
            throw CommandError("cannot start /bin/sh: \(errorText(errno))", fix: "try again")
        }
        return (status, output)
    }

    // MARK: Masking secrets

    package static func registerForMasking(_ value: String) {
        guard value.utf8.count >= hiddenBytesMinimum else { return }
        // Also mask the first 80 characters, because messages quote only the beginning of a long value.
        hidden.withLock { $0.formUnion([value, String(value.prefix(80))]) }
    }

    /// Masks the value in `NAME=value`, `name: value`, `- value`, or a line of a longer text.
    package static func registerForMasking(valueIn line: Substring) {
        var value = line.hasPrefix("- ") ? line.dropFirst(2) : line
        let joints = ["=", ": "].compactMap { value.firstRange(of: $0) }
        if let joint = joints.min(by: { $0.lowerBound < $1.lowerBound }) {
            value = value[joint.upperBound...]
        }
        while let first = value.first, "\"' ".contains(first) { value.removeFirst() }
        while let last = value.last, "\"', ".contains(last) { value.removeLast() }
        registerForMasking(String(value))
    }

    /// Returns `text` with the secret values masked, including quoted fragments of them.
    package static func masked(_ text: String) -> String {
        let values = hidden.withLock { $0 }.sorted { $0.utf8.count > $1.utf8.count }
        guard !values.isEmpty else { return text }
        var parts = values.reduce(text) { $0.replacing($1, with: Redaction.mark) }
            .split(separator: "\"", omittingEmptySubsequences: false)
        for index in parts.indices.dropFirst().dropLast()
        where parts[index].count > 2 && values.contains(where: { $0.contains(parts[index]) }) {
            parts[index] = Redaction.mark[...]
        }
        return parts.joined(separator: "\"")
    }

    /// The environment for a process that outlives this one: this process's variables, without the well-known ones that unlock a
    /// secret store.
    package static var environmentWithoutSecrets: [String] {
        let keys = [
            "SOPS_AGE_KEY=", "OP_SESSION_", "OP_SERVICE_ACCOUNT_TOKEN=", "BW_SESSION=", "VAULT_TOKEN=",
        ]
        var variables: [String] = []
        var next = mesh_environment()
        while let entry = next?.pointee {
            variables.append(String(cString: entry))
            next = next?.successor()
        }
        return variables.filter { variable in !keys.contains(where: variable.hasPrefix) }
    }
}
