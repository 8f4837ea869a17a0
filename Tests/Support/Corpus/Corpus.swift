import Foundation

/// Other projects' files, in the directory that `MESH_CORPUS` names. docs/internals/testing.md has their sources and layout.
package enum Corpus {
    /// Finds a file or directory of the corpus. If it is missing, this prints that `test` is skipped, and returns nil.
    package static func find(_ path: String, for test: String) -> URL? {
        guard let root = ProcessInfo.processInfo.environment["MESH_CORPUS"], !root.isEmpty else {
            // .ci/allowed-skips allows this reason, and no other one of this file.
            skip(test, because: "MESH_CORPUS isn't set")
            return nil
        }
        let url = URL(filePath: root).appending(path: path).absoluteURL
        guard FileManager.default.isReadableFile(atPath: url.path) else {
            skip(test, because: "MESH_CORPUS has no \(url.path)")
            return nil
        }
        return url
    }

    /// The YAML files below a directory of the corpus, sorted. If there are none, this prints that `test` is skipped.
    package static func yamlFiles(in path: String, for test: String) -> [URL] {
        guard let directory = find(path, for: test) else { return [] }
        let paths: [String] = (try? FileManager.default.subpathsOfDirectory(atPath: directory.path)) ?? []
        let files: [URL] = paths.filter { $0.hasSuffix(".yaml") }.sorted().map {
            directory.appending(path: $0)
        }
        if files.isEmpty { skip(test, because: "MESH_CORPUS has no *.yaml in \(directory.path)") }
        return files
    }

    private static func skip(_ test: String, because reason: String) {
        print("SKIPPED: \(test): \(reason); docs/internals/testing.md says how to get the files")
    }
}
