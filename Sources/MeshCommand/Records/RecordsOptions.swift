import ArgumentParser
import Glibc
import Inspection
import Workloads

/// Which records files a command reads.
struct RecordsOptions: ParsableArguments {
    @Option(
        name: .customLong("records"),
        help: ArgumentHelp(
            "Another directory of records to read too, such as another user's or one copied from another host; "
                + "may be repeated.", valueName: "dir"),
        completion: .directory)
    var directories: [String] = []

    /// All of the mesh's, and those that are named, each file once.
    func files(_ paths: MeshPaths) -> [StoredRecords] {
        StoredRecords.all(in: paths, and: directories)
    }
}
