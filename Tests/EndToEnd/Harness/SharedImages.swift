// The images that tests have made in this run. Compressing an image takes up to several seconds, so each is made once.

import Foundation
import Testing

actor SharedImages {
    static let shared = SharedImages()

    private var layouts: [String: Task<String, any Error>] = [:]

    /// - Parameter recipe: a bash script that makes the OCI layout `layout` in its working directory.
    /// - Returns: that layout's path, which no test may change.
    func layout(for key: String, recipe: String) async throws -> String {
        let number: Int = layouts.count
        let task = layouts[key] ?? Task { try await SharedImages.make(recipe, number: number) }
        layouts[key] = task
        return try await task.value
    }

    private static func make(_ recipe: String, number: Int) async throws -> String {
        let directory: String = try Scratch.directory("image-\(number)")
        let log = directory + "/log"
        let process = try ChildProcess(
            ["bash", "-c", recipe], environment: ["PATH": Installed.searchPath], directory: directory,
            streams: ChildProcess.Streams(output: log, error: log))
        let ending = try await awaited("an image to be made", within: .seconds(180)) { process.ended }
        guard ending == .exited(0) else {
            throw HarnessError("an image can't be made: \(ending): \(ProcessFile.read(log))")
        }
        return directory + "/layout"
    }
}
