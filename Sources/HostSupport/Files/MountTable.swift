import Workloads

/// Parses `/proc/self/mountinfo`.
package enum MountTable {
    /// The mount points at and below a path without links, each without that path.
    package static func points(within path: String) -> [String] {
        let table: [UInt8] = (try? FileContent.read("/proc/self/mountinfo", atMost: 16 << 20)) ?? []
        return Set(places(table).filter { $0.isWithin(path: path) }).sorted().map {
            String($0.dropFirst(path.count))
        }
    }

    /// The mount points.
    package static func places(_ table: [UInt8]) -> [String] {
        table.split(separator: 10).compactMap { line in
            let fields = line.split(separator: 32, maxSplits: 5)
            return fields.count > 5 ? String(decoding: plain(fields[4]), as: UTF8.self) : nil
        }
    }

    /// Decodes `a\040b` to `a b`: the kernel escapes blanks, line breaks and backslashes.
    private static func plain(_ field: ArraySlice<UInt8>) -> [UInt8] {
        var plain: [UInt8] = []
        var rest = field
        while let byte = rest.popFirst() {
            let digits = String(decoding: rest.prefix(3), as: UTF8.self)
            if byte == UInt8(ascii: "\\"), digits.utf8.count == 3, let code = UInt8(digits, radix: 8) {
                plain.append(code)
                rest = rest.dropFirst(3)
            } else {
                plain.append(byte)
            }
        }
        return plain
    }
}
