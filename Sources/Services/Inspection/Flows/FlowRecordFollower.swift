import HostSupport
import Workloads

/// Follows the flow record files, including lines that sidecars append and files that are created later.
package struct FlowRecordFollower {
    private let reports: InspectionQueryHandler
    private let selection: FlowSelection
    /// How far each file was read.
    private var offsets: [String: Int] = [:]

    package init(paths: MeshPaths, workload: String?, covers: @escaping (String) -> Bool = { _ in true }) {
        reports = InspectionQueryHandler(paths: paths, covers: covers)
        selection = FlowSelection(workload)
        for file in FlowRecordFile.all(in: paths) { offsets[file.path] = FileStatus(file.path)?.size ?? 0 }
    }

    /// Returns the records that were written since the last call.
    package mutating func readNewFlowRecords() -> [JSON] {
        reports.visibleRecordFiles(selection.reporter).filter { !$0.isRotated }.flatMap { file in
            let (flows, end) = file.readFlows(from: offsets[file.path] ?? 0, atMost: 4 << 20)
            offsets[file.path] = end
            return flows.filter(selection.includes).map {
                $0.jsonWithReporter(workload: file.workload, instance: file.instance)
            }
        }
    }
}
