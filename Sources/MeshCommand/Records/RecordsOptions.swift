import ArgumentParser
import Glibc
import Inspection
import Workloads

/// Which records files a command reads.
struct RecordsOptions: ParsableArguments {
    @Option(
        name: .customLong("records"),
        help: ArgumentHelp(
            """
            Additional records directory, such as another user's or a copy from another host. May be \
            repeated.
            """, valueName: "dir"),
        completion: .directory)
    var directories: [String] = []

    /// All of the mesh's, and those that are named, each file once.
    func files(_ paths: MeshPaths) -> [StoredRecords] {
        StoredRecords.all(in: paths, and: directories)
    }
}
