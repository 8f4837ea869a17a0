/// Paths as text.
package enum FilePath {
    package static func folder(of path: String) -> String {
        let folder = path[..<(path.lastIndex(of: "/") ?? path.startIndex)]
        return folder.isEmpty ? "/" : String(folder)
    }
}

extension [UInt8] {
    /// As C wants a name, which needn't be UTF-8.
    package var terminated: [CChar] { map { CChar(truncatingIfNeeded: $0) } + [0] }
}
