import Foundation
import Glibc
import ProgramFiles

/// A copy of the installed restic that creates keys which are cheap to open.
///
/// restic calibrates each new key so that every later command spends half a second and 60 MB in scrypt, and has no option for
/// these limits. The copy has lower values in the two variables that hold them.
enum QuickRestic {
    /// The directory of the copy, to put before the system's directories in `PATH`. It is empty if restic isn't installed, or if
    /// its build stores the limits in another way.
    static let directory = Result<String, any Error> {
        let directory = try Scratch.directory("restic")
        guard let restic = Installed.path(of: "restic") else { return directory }
        var program = try Data(contentsOf: URL(filePath: restic))
        let usual: Data = limits(megabytes: 60, milliseconds: 500)
        guard let place = program.range(of: usual), program.range(of: usual, options: .backwards) == place
        else { return directory }
        program.replaceSubrange(place, with: limits(megabytes: 2, milliseconds: 10))
        let copy = directory + "/restic"
        try program.write(to: URL(filePath: copy))
        chmod(copy, 0o755)
        ProgramFiles.awaitExecutable(copy)
        return directory
    }

    /// The arguments of EnterHost that mount the copy over the installed restic, since a host's agent has a fixed `PATH`.
    static func mount() throws -> [String] {
        let copy = try directory.get() + "/restic"
        guard access(copy, X_OK) == 0, let restic = Installed.path(of: "restic") else { return [] }
        return [copy, restic]
    }

    private static func limits(megabytes: Int64, milliseconds: Int64) -> Data {
        [megabytes, milliseconds * 1_000_000].withUnsafeBytes { Data($0) }
    }
}
