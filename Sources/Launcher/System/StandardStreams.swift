import Glibc

enum StandardStreams {
    /// Prints a message of the launcher on standard error.
    static func printError(_ text: String) {
        // A message may repeat an argument or a file's name, whose control characters must not reach the terminal.
        let visible: [Unicode.Scalar] = text.unicodeScalars.map { scalar in
            let isControl: Bool = scalar.value < 0x20 || (0x7F...0x9F).contains(scalar.value)
            return isControl && scalar != "\n" && scalar != "\t" ? "?" : scalar
        }
        write(Array("mesh-launch: \(String(String.UnicodeScalarView(visible)))\n".utf8), to: 2)
    }

    /// Replaces standard input and output with /dev/null, so that the other ends of their pipes see them close.
    static func redirectStdinAndStdoutToNull() {
        let null: Int32 = open("/dev/null", O_RDWR | O_CLOEXEC)
        guard null >= 0 else { return }
        for stream in [STDIN_FILENO, STDOUT_FILENO] { dup2(null, stream) }
        close(null)
    }

    static func write(_ bytes: [UInt8], to stream: Int32) {
        var rest = bytes[...]
        while !rest.isEmpty {
            let count = rest.withUnsafeBytes { Glibc.write(stream, $0.baseAddress, $0.count) }
            if count < 0, errno == EINTR { continue }
            guard count > 0 else { return }
            rest = rest.dropFirst(count)
        }
    }
}
