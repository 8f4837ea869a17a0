// Logging for background processes. Lines go to standard error, which is redirected to a file in the process's directory.

import Glibc
import Logging
import Primitives
import SystemIO

extension Logger {
    /// Returns a logger that writes lines to standard error: `2026-03-01T12:34:56.789Z info  listening on …`.
    ///
    /// - Parameter path: the file to which standard error is redirected, or nil to disable rotation. Once the file exceeds
    ///   `Limits.logBytesMaximum`, it is renamed to `PATH.1` and a new one is started.
    package static func makeStandardErrorLogger(
        label: String, level: Logger.Level, rotatingFileAt path: String?
    ) -> Logger {
        Logger(label: label) { _ in RotatingLogHandler(path: path, logLevel: level) }
    }
}

private struct RotatingLogHandler: LogHandler {
    let path: String?
    var logLevel: Logger.Level
    var metadata: Logger.Metadata = [:]

    init(path: String?, logLevel: Logger.Level) {
        self.path = path
        self.logLevel = logLevel
    }

    subscript(metadataKey key: String) -> Logger.Metadata.Value? {
        get { metadata[key] }
        set { metadata[key] = newValue }
    }

    func log(event: LogEvent) {
        var line = "\(Now.current().wall.rfc3339) \(event.level.rawValue) \(event.message)"
        for (key, value) in (event.metadata ?? [:]).sorted(by: { $0.key < $1.key }) {
            line += " \(key)=\(value)"
        }
        write(line)
        rotateIfTooLarge()
    }

    /// Writes a line with a single system call, so that lines from different threads don't interleave. Errors are ignored,
    /// because they can't be reported anywhere.
    private func write(_ line: String) {
        // Replace control characters, because peer and file names may contain anything and each entry must stay on one line.
        var bytes = line.utf8.map { $0 < 0x20 || $0 == 0x7F ? UInt8(ascii: "?") : $0 }
        bytes.append(UInt8(ascii: "\n"))
        _ = bytes.withUnsafeBytes { Glibc.write(STDERR_FILENO, $0.baseAddress, $0.count) }
    }

    private func rotateIfTooLarge() {
        guard let path else { return }
        var status = stat()
        guard fstat(STDERR_FILENO, &status) == 0, status.st_mode & S_IFMT == S_IFREG,
            Int(status.st_size) > Limits.logBytesMaximum, rename(path, path + ".1") == 0
        else { return }
        let file = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0o600)
        guard file >= 0 else { return }
        dup2(file, STDERR_FILENO)
        close(file)
    }
}
