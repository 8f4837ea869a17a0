// Guesses which of a container's changed files are data, as opposed to caches, logs, settings and installed software.

import Workloads

package enum DataDirectoryHeuristic {
    /// The names of directories that are assumed to hold no data, at any depth.
    package static let skippedNames: Set<String> = [
        "tmp", "temp", "cache", ".cache", "caches", "log", "logs", "sessions", "__pycache__", "node_modules",
        ".npm",
        "site-packages",
    ]
    private static let systemTrees: [String] = [
        "/run", "/var/run", "/dev", "/bin", "/sbin", "/lib", "/lib64", "/etc", "/usr/bin", "/usr/sbin",
        "/usr/lib", "/usr/libexec",
        "/usr/include", "/usr/local/bin", "/usr/local/sbin", "/usr/local/lib", "/usr/share/doc",
        "/usr/share/man",
        "/usr/share/locale", "/var/lib/apt", "/var/lib/dpkg", "/var/lib/rpm", "/var/lib/dnf",
        "/var/lib/nginx",
        "/var/lib/systemd", "/var/lib/apache2", "/var/lib/php", "/var/lib/ucf", "/var/lib/pam",
        "/var/lib/dovecot", "/var/lib/postfix", "/var/lib/logrotate", "/var/lib/sudo", "/var/lib/chrony",
    ]
    private static let skippedEndings: [String] = [".log", ".pid", ".lock", ".pyc"]
    private static let databaseEndings: [String] = [
        ".db", ".sqlite", ".sqlite3", ".rdb", ".aof", ".ibd", ".mdb", ".wt", ".bolt", ".duckdb",
    ]
    private static let dataNames: Set<Substring> = [
        "data", "db", "upload", "uploads", "media", "storage", "attachments",
    ]
    /// A directory whose files don't otherwise look like data still counts as data if the files total at least this many bytes.
    private static let largeBytes: Int = 1 << 20

    /// Returns the outermost directories that appear to hold data, and their sizes.
    ///
    /// - Parameter files: the changed files, with their paths inside the container.
    package static func likelyDataDirectories(in files: [(path: String, bytes: Int)]) -> [(
        directory: String, bytes: Int
    )] {
        var sizes: [String: Int] = [:]
        var likely: Set<String> = []
        for (path, bytes) in files where bytes > 0 {
            let parents: [Substring] = path.split(separator: "/").dropLast()
            guard !systemTrees.contains(where: path.isWithin(path:)),
                !skippedEndings.contains(where: path.hasSuffix),
                !parents.contains(where: { skippedNames.contains(String($0)) })
            else { continue }
            let depth: Int? =
                parents.count > 2 && parents.starts(with: ["var", "lib"])
                ? 3 : parents.firstIndex(where: dataNames.contains).map { $0 + 1 }
            let directory: String = "/" + parents.prefix(depth ?? .max).joined(separator: "/")
            sizes[directory, default: 0] += bytes
            if depth != nil || databaseEndings.contains(where: path.hasSuffix) { likely.insert(directory) }
        }
        var found: [(directory: String, bytes: Int)] = []
        // Append a slash for sorting, so that each directory comes directly before its subdirectories.
        for (directory, bytes) in sizes.sorted(by: { $0.key + "/" < $1.key + "/" }) {
            if let last = found.last, last.directory != "/", directory.isWithin(path: last.directory) {
                found[found.count - 1].bytes += bytes
            } else if likely.contains(directory) || bytes >= largeBytes {
                found.append((directory, bytes))
            }
        }
        return found
    }
}
