/// Paths as text.
package enum FilePath {
    package static func directory(of path: String) -> String {
        let directory = path[..<(path.lastIndex(of: "/") ?? path.startIndex)]
        return directory.isEmpty ? "/" : String(directory)
    }
}

extension [UInt8] {
    /// The bytes as a NUL-terminated C string, which needn't be UTF-8.
    package var terminated: [CChar] { map { CChar(truncatingIfNeeded: $0) } + [0] }
}
