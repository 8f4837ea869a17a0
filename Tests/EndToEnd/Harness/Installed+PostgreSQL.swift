import Foundation

extension Installed {
    /// The newest major version of PostgreSQL on this machine. Each Debian release has another one.
    static let postgresVersion: Int = {
        let names: [String] =
            (try? FileManager.default.contentsOfDirectory(atPath: "/usr/lib/postgresql")) ?? []
        let servers: [String] = names.filter { path(of: "/usr/lib/postgresql/\($0)/bin/postgres") != nil }
        return servers.compactMap { Int($0) }.max() ?? 15
    }()

    /// The directory with that version's `bin` and `lib`.
    static let postgres: String = "/usr/lib/postgresql/\(postgresVersion)"
}
