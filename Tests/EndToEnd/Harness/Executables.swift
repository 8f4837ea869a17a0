import Foundation
import Glibc
import ProgramFiles
import Synchronization

/// Where the built executables of the mesh lie, for everybody to read.
enum Executables {
    static let names = ["mesh-launch", "mesh-sidecar", "mesh-node", "mesh-runner", "mesh"]

    /// The directory that `MESH_TEST_BIN` names, as Scripts/test sets it; else a copy of what SwiftPM put
    /// beside the test's own executable. The copy goes when this process ends.
    static let directory: Result<String, HarnessError> = {
        if let directory = ProcessInfo.processInfo.environment["MESH_TEST_BIN"] { return .success(directory) }
        do {
            return .success(try stage(from: besideTests("mesh-launch")))
        } catch {
            return .failure(HarnessError("the executables can't be staged: \(error)"))
        }
    }()

    /// The directory in which SwiftPM has put this program.
    static func besideTests(_ program: String) throws -> String {
        let arguments = CommandLine.arguments
        var candidates = [URL(filePath: CommandLine.arguments[0]).deletingLastPathComponent().path]
        if let option = arguments.firstIndex(of: "--test-bundle-path"), option + 1 < arguments.count {
            candidates.insert(URL(filePath: arguments[option + 1]).deletingLastPathComponent().path, at: 0)
        }
        for directory in candidates where access("\(directory)/\(program)", X_OK) == 0 { return directory }
        throw HarnessError("there is no \(program) in \(candidates); run: Scripts/build-debug EndToEnd")
    }

    private static func stage(from built: String) throws -> String {
        let directory = try Scratch.directory("bin")
        for name in names {
            try ProgramFiles.copy("\(built)/\(name)", to: "\(directory)/\(name)")
        }
        return directory
    }

    /// Executables that run as workloads. A link changes a file's ctime, so that each launch would hash it again,
    /// and a released launcher may refuse it.
    private static let launched = ["mesh", "mesh-runner"]
    /// Copies of the `launched` executables, by their names. A copy is free again once its mesh has removed the link.
    private static let copies = Mutex<[String: [String]]>([:])

    /// Gives a mesh executables of its own, by which its processes are known: hard links, which cost
    /// nothing, or copies where the directories lie on different disks.
    static func link(into own: String) throws {
        let directory = try directory.get()
        try copies.withLock { copies in
            for name in names {
                var source = "\(directory)/\(name)"
                if launched.contains(name) {
                    source = try freeCopy(of: source, among: &copies[name, default: []])
                }
                if Glibc.link(source, "\(own)/\(name)") == 0 { continue }
                try ProgramFiles.copy(source, to: "\(own)/\(name)")
            }
        }
    }

    private static func freeCopy(of source: String, among copies: inout [String]) throws -> String {
        var status = stat()
        if let free = copies.first(where: { stat($0, &status) == 0 && status.st_nlink == 1 }) { return free }
        let copy =
            "\(try Scratch.directory("copies"))/\(URL(filePath: source).lastPathComponent)-\(copies.count)"
        try ProgramFiles.copy(source, to: copy)
        copies.append(copy)
        return copy
    }
}
