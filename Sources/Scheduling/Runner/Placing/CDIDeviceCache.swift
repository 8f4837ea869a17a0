// Checks whether this host has the CDI (Container Device Interface) devices that workload specs request. The cache runs the
// `mesh` command to parse the CDI files, and runs it again when the files change.

import Glibc
import SystemIO
import Workloads

final class CDIDeviceCache {
    /// The names, sizes and change times of the Container Device Interface files at the time when `answers` was filled.
    private var files: [String] = []
    private var answers: [String: CDIContainerEdits] = [:]

    /// Returns why a device is unavailable on this host, or nil if it is available.
    func unavailabilityReason(ofDevice name: String, _ paths: MeshPaths) -> String? {
        let now = paths.deviceDirectories.flatMap { directory in
            FileBytes.entryNames(inDirectory: directory).sorted().map { file -> String in
                var status = stat()
                stat("\(directory)/\(file)", &status)
                return
                    "\(directory)/\(file) \(status.st_size) \(status.st_ctim.tv_sec).\(status.st_ctim.tv_nsec)"
            }
        }
        if now != files {
            files = now
            answers = [:]
        }
        if answers[name] == nil, !files.isEmpty {
            answers[name] = CDIDeviceCache.queryContainerEdits(forDevice: name)
        }
        guard let edits = answers[name], edits.failure.isEmpty else { return "no CDI file describes \(name)" }
        return edits.nodes.first { access($0.source, F_OK) != 0 }.map {
            "\($0.source) of \(name) does not exist"
        }
    }

    private static func queryContainerEdits(forDevice name: String) -> CDIContainerEdits? {
        guard let own = try? RunnerProgram.ownExecutablePath(), let slash = own.lastIndex(of: "/") else {
            return nil
        }
        let words: [String] = [own[...slash] + "mesh", CDIContainerEdits.subcommand, name]
        return ChildProcess(words, descriptors: [.null(0)]).runCapturingOutput(upTo: .max)
            .flatMap { CDIContainerEdits(canonical: $0.bytes) }
    }
}
