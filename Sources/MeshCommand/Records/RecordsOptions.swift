import ArgumentParser
import Glibc
import Inspection
import Workloads

/// The command-line options that select which flow record files a command reads.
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

    /// Returns mesh's own record files and those in the specified directories, without duplicates.
    func flowRecordFiles(_ paths: MeshPaths) -> [FlowRecordFile] {
        FlowRecordFile.all(in: paths, and: directories)
    }
}
