/// The mounts of this process's namespace, from `/proc/self/mountinfo`.
package enum MountTable {
    package struct Entry: Equatable, Sendable {
        /// The mount id. A file system that is mounted again usually gets a different id.
        package let id: String
        /// The device number, as `MAJOR:MINOR`.
        package let device: String
        /// The directory of the file system that appears at the mount point.
        package let root: String
        package let point: String
        package let type: String
        /// The options of the file system, separated by commas.
        package let options: String
    }

    package static func current() -> [Entry] {
        parse(FileBytes.read("/proc/self/mountinfo", limit: 64 << 20) ?? [])
    }

    /// Parses a mountinfo table, skipping lines that aren't of the form `36 35 98:0 /root /point rw shared:1 - ext4 /dev/sda rw`.
    package static func parse(_ table: [UInt8]) -> [Entry] {
        table.split(separator: 10).compactMap { line in
            // Keep empty fields, because a mount's source may be empty.
            let fields: [ArraySlice<UInt8>] = line.split(separator: 32, omittingEmptySubsequences: false)
            guard let end = fields.firstIndex(of: [UInt8(ascii: "-")]), end > 4, fields.count > end + 3 else {
                return nil
            }
            func fieldText(_ index: Int) -> String {
                String(decoding: unescaped(fields[index]), as: UTF8.self)
            }
            return Entry(
                id: fieldText(0), device: fieldText(2), root: fieldText(3), point: fieldText(4),
                type: fieldText(end + 1),
                options: fieldText(end + 3))
        }
    }

    /// Returns the mount points at and below `path`, with that prefix removed. `path` must not contain symbolic links.
    package static func mountPoints(within path: String) -> [String] {
        let prefix: String = path.hasSuffix("/") ? path : path + "/"
        return Set(current().map(\.point).filter { $0 == path || $0.hasPrefix(prefix) }).sorted().map {
            String($0.dropFirst(path.count))
        }
    }

    /// Decodes `a\040b` to `a b`: the kernel escapes blanks, line breaks and backslashes.
    private static func unescaped(_ field: ArraySlice<UInt8>) -> [UInt8] {
        guard field.contains(UInt8(ascii: "\\")) else { return Array(field) }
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
