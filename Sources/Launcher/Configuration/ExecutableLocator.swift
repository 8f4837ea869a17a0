// Locates executables: mesh's own next to the launcher, and the workload's on the PATH.

import Glibc

struct ExecutableLocator: Equatable, Sendable {
    /// The directory of the launcher's own executable.
    let directory: String

    static func forCurrentExecutable() throws(LaunchFailure) -> ExecutableLocator {
        var buffer = [CChar](repeating: 0, count: Int(PATH_MAX))
        let count = try checked(
            readlink("/proc/self/exe", &buffer, buffer.count - 1), "cannot read /proc/self/exe",
            fix: { _ in "mount /proc" })
        let path = String(decoding: buffer[..<count].map { UInt8(truncatingIfNeeded: $0) }, as: UTF8.self)
        let end = path.lastIndex(of: "/") ?? path.startIndex
        return ExecutableLocator(directory: String(path[..<end]))
    }

    /// Returns the path of one of mesh's executables, looking next to the launcher first and then on the PATH.
    func meshExecutablePath(_ name: String) throws(LaunchFailure) -> String {
        let near = directory + "/" + name
        if access(near, X_OK) == 0 { return near }
        if case .found(let path) = ExecutableLocator.search(OSString(name)) { return path.description }
        throw LaunchFailure(
            "\(name) not found in \(directory) or on the PATH",
            fix: "install all mesh executables together")
    }

    enum SearchResult: Equatable {
        case found(OSString)
        case notExecutable(OSString)
        case notFound
    }

    /// Finds the file that execvp(3) would run.
    static func search(_ name: OSString) -> SearchResult {
        search(name, path: getenv("PATH").map { OSString($0).bytes })
    }

    /// Searches for `name` as execvp(3) does, using `path` as the value of PATH.
    static func search(_ name: OSString, path: [UInt8]?) -> SearchResult {
        let slash = UInt8(ascii: "/")
        if name.bytes.contains(slash) { return checkExecutable(name) }
        var denied: OSString?
        let list = path ?? []
        let directories = list.isEmpty ? Array("/usr/local/bin:/usr/bin:/bin".utf8) : list
        for directory in directories.split(separator: UInt8(ascii: ":"), omittingEmptySubsequences: false) {
            let path = OSString(
                (directory.isEmpty ? [UInt8(ascii: ".")] : directory) + [slash] + name.bytes)
            switch checkExecutable(path) {
            case .found: return .found(path)
            case .notExecutable: denied = denied ?? path
            case .notFound: continue
            }
        }
        return denied.map { .notExecutable($0) } ?? .notFound
    }

    private static func checkExecutable(_ path: OSString) -> SearchResult {
        let name = path.cString
        var status = stat()
        guard stat(name, &status) == 0 else { return errno == EACCES ? .notExecutable(path) : .notFound }
        let isFile = status.st_mode & S_IFMT == S_IFREG
        return isFile && faccessat(AT_FDCWD, name, X_OK, AT_EACCESS) == 0
            ? .found(path) : .notExecutable(path)
    }
}
