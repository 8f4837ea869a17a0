// How much output is retained for a program without a terminal, as in `log: 10mb`.

import Primitives

package struct OutputRetention: Hashable, Sendable, CustomStringConvertible {
    /// The size at which a file is rotated.
    package var bytes: UInt64
    /// The number of files, including the current one.
    package var files: UInt64

    package init(bytes: UInt64 = 20 << 20, files: UInt64 = 5) {
        self.bytes = bytes
        self.files = files
    }

    /// The value in the syntax of the `log` config key, such as `10MiB,keep=3`.
    package var description: String {
        let units = [(30, "GiB"), (20, "MiB"), (10, "KiB")] as [(UInt64, String)]
        let unit = units.first { bytes % (1 << $0.0) == 0 }
        let size = unit.map { "\(bytes >> $0.0)\($0.1)" } ?? "\(bytes)"
        return size + (files == OutputRetention().files ? "" : ",keep=\(files)")
    }
}

extension ConfigurationGrammar {
    /// Parses `10mb`, `10mb,keep=3`, `file` for the default size, or `none`, for which it returns nil.
    package static func parseOutputRetention(_ text: String) throws(ConfigurationError) -> OutputRetention? {
        let fix = "write 10mb, 10mb,keep=3, file or none"
        let parts = text.lowercased().split(separator: ",", omittingEmptySubsequences: false).map(String.init)
        var keeping = OutputRetention()
        switch parts[0] {
        case "none", "no", "off", "false":
            guard parts.count == 1 else {
                throw ConfigurationError("\"\(text)\" disables the log, so it can't have options", fix: fix)
            }
            return nil
        case "file", "yes", "on", "true", "json-file", "local": break
        default:
            guard let bytes = parseByteCount(parts[0]) else {
                throw ConfigurationError("\"\(text)\" is not a valid log size", fix: fix)
            }
            guard bytes >= Double(Limits.outputBytesMinimum), bytes <= Double(Limits.outputBytesMaximum)
            else {
                throw ConfigurationError(
                    "the log file size \(parts[0]) is out of range",
                    fix:
                        "write \(Limits.outputBytesMinimum >> 10)KiB to \(Limits.outputBytesMaximum >> 40)TiB"
                )
            }
            keeping.bytes = UInt64(bytes)
        }
        for option in parts.dropFirst() {
            guard option.hasPrefix("keep=") || option.hasPrefix("max-file="),
                let count = UInt64(option.drop { $0 != "=" }.dropFirst()),
                (1...Limits.outputFilesMaximum).contains(count)
            else {
                throw ConfigurationError(
                    "invalid log option \"\(option)\"",
                    fix: "write keep=3: the number of files, 1 to \(Limits.outputFilesMaximum)")
            }
            keeping.files = count
        }
        return keeping
    }
}

extension OutputRetention {
    var item: CBOR { .array([.unsigned(bytes), .unsigned(files)]) }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "log")
        bytes = try fields.unsigned(0, in: Limits.outputBytesMinimum...Limits.outputBytesMaximum)
        files = try fields.unsigned(1, in: 1...Limits.outputFilesMaximum)
    }
}

extension Limits {
    /// The bounds of a log file's size, in bytes. The minimum holds a few whole lines.
    package static let outputBytesMinimum: UInt64 = 64 << 10
    package static let outputBytesMaximum: UInt64 = 1 << 40
    package static let outputFilesMaximum: UInt64 = 100
}
