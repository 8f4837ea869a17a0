// The logs of a test that has failed.

import Foundation

extension Mesh {
    private static let keptLogs =
        ProcessInfo.processInfo.environment["MESH_TEST_LOGS"] ?? "/tmp/mesh-test-logs"

    /// Copies the logs to a directory that outlasts the run. Their ends are printed too, since CI keeps only its output.
    func keepLogs() {
        let target =
            "\(Mesh.keptLogs)/\(turn?.name ?? "other")/\(name)-\(URL(filePath: directory).pathExtension)"
        var text = "---- the logs of \(name) in \(directory)\n"
        for path in logPaths {
            guard let content = FileManager.default.contents(atPath: path), !content.isEmpty else { continue }
            let relative = path.dropFirst(directory.count + 1)
            let copy = URL(filePath: "\(target)/\(relative)")
            try? FileManager.default.createDirectory(
                at: copy.deletingLastPathComponent(), withIntermediateDirectories: true)
            try? content.write(to: copy)
            text += "-- \(relative)\n\(String(decoding: content.suffix(2000), as: UTF8.self))\n"
        }
        Turn.say(text + "LOGS: \(target)")
    }

    private var logPaths: [String] {
        func entries(of directory: String) -> [String] {
            let names = (try? FileManager.default.contentsOfDirectory(atPath: directory)) ?? []
            return names.sorted { $0.compare($1, options: .numeric) == .orderedAscending }.map {
                "\(directory)/\($0)"
            }
        }
        let managed = (try? FileManager.default.subpathsOfDirectory(atPath: state + "/kept")) ?? []
        return entries(of: directory + "/log")
            + (instanceDirectories + [state]).flatMap(entries).filter { $0.hasSuffix(".log") }
            + managed.filter { $0.hasSuffix("/output") }.map { "\(state)/kept/\($0)" }
    }
}
