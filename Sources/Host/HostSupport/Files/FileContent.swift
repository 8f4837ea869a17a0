import Glibc
import SystemIO

/// Wraps `FileBytes`, and throws failures as `CommandError`. Reads are truncated at their limit.
package enum FileContent {
    package static func read(_ path: String, atMost limit: Int) throws(CommandError) -> [UInt8] {
        let descriptor = open(path, O_RDONLY | O_CLOEXEC)
        guard descriptor >= 0 else {
            throw CommandError(
                "cannot read \(path): \(errorText(errno))", fix: "check the path and its permissions",
                exitCode: 2)
        }
        defer { close(descriptor) }
        return try read(descriptor, named: path, atMost: limit)
    }

    package static func readStandardInput(atMost limit: Int) throws(CommandError) -> [UInt8] {
        try read(STDIN_FILENO, named: "standard input", atMost: limit)
    }

    /// Reads until end of file, or until `limit` bytes were read.
    package static func read(_ descriptor: Int32, named name: String, atMost limit: Int) throws(CommandError)
        -> [UInt8]
    {
        guard let content = FileBytes.read(descriptor, upTo: limit) else {
            throw CommandError(
                "cannot read \(name): \(errorText(errno))", fix: "specify a regular file", exitCode: 2)
        }
        return content
    }

    package static func write(_ bytes: [UInt8], to path: String) throws(CommandError) {
        do { try FileBytes.overwrite(path, with: bytes) } catch {
            throw CommandError(
                "cannot write \(path): \(errorText(error.code))", fix: "check its directory")
        }
    }
}

package enum StandardOutput {
    package static func write(_ bytes: [UInt8]) throws(CommandError) {
        guard FileBytes.write(bytes, to: STDOUT_FILENO) else {
            throw CommandError(
                "cannot write to standard output: \(errorText(errno))", fix: "check the pipe or redirection")
        }
    }
}

package enum StandardError {
    /// Writes `text` with secrets masked. A failed write is ignored, because there is nowhere to report it.
    package static func write(_ text: String) {
        _ = FileBytes.write(Array(SecretCommandExecutor.masked(text).utf8), to: STDERR_FILENO)
    }
}

package func errorText(_ code: Int32) -> String { String(cString: strerror(code)) }
