// Files that all tests of one run share.

import Foundation
import Glibc

enum Scratch {
    /// The directory is removed when this process ends.
    private static let root = makeRoot()

    private static func makeRoot() -> Result<String, HarnessError> {
        var template = Array("/tmp/mesh-test.XXXXXX".utf8CString)
        guard let made = mkdtemp(&template) else { return .failure(HarnessError("mkdtemp: errno \(errno)")) }
        chmod(made, 0o755)
        atexit { try? FileManager.default.removeItem(atPath: try Scratch.root.get()) }
        return .success(String(cString: made))
    }

    /// A directory that every user can read. Its first use makes it.
    static func directory(_ name: String) throws -> String {
        let path = try root.get() + "/" + name
        mkdir(path, 0o755)
        guard chmod(path, 0o755) == 0 else { throw HarnessError("\(path) can't be made: errno \(errno)") }
        return path
    }

    /// Starts a script as this process's user, outside of any mesh.
    static func start(_ script: String, _ arguments: [String]) throws -> ChildProcess {
        try ChildProcess(
            ["sh", "-ec", script, "sh"] + arguments, environment: ["PATH": Installed.searchPath],
            directory: "/",
            streams: ChildProcess.Streams())
    }
}
