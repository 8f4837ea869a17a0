import Glibc

/// Operations on path strings.
package enum FilePath {
    package static func directory(of path: String) -> String {
        let directory = path[..<(path.lastIndex(of: "/") ?? path.startIndex)]
        return directory.isEmpty ? "/" : String(directory)
    }
}

extension [UInt8] {
    /// The bytes as a NUL-terminated C string, which needn't be UTF-8.
    package var nulTerminated: [CChar] { map { CChar(truncatingIfNeeded: $0) } + [0] }
}

extension FilePath {
    /// Returns `path` with the symlinks in its longest existing prefix resolved.
    package static func resolvingSymlinks(_ path: String) -> String {
        guard let real = realpath(path, nil) else {
            guard let slash = path.lastIndex(of: "/"), slash != path.startIndex else { return path }
            let parent: String = resolvingSymlinks(String(path[..<slash]))
            return (parent == "/" ? "" : parent) + path[slash...]
        }
        defer { free(real) }
        return String(cString: real)
    }
}
