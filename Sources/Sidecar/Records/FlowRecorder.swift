import Identity
import Logging
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Workloads

/// Passes flow records to the record file, the metrics and the span exporter.
final class FlowRecorder {
    let writer: FlowRecordWriter
    private(set) var metrics = FlowMetrics()
    /// The exporter of trace spans, or nil if no collector is configured.
    private(set) var spans: SpanExporter?
    private let workload: WorkloadName
    private let instance: InstanceID
    private let loop: any EventLoop
    private let logger: Logger
    /// The handler set by `setBackpressureHandler`, through which the record writer's thread reports backpressure.
    private let onPressure: NIOLoopBoundBox<((Bool) -> Void)?>

    init(
        _ configuration: WorkloadConfiguration, launch: SidecarStartParameters, paths: MeshPaths,
        loop: any EventLoop,
        logger: Logger
    ) {
        workload = configuration.workload
        instance = launch.instance
        self.loop = loop
        self.logger = logger
        let handler = NIOLoopBoundBox<((Bool) -> Void)?>.makeEmptyBox(eventLoop: loop)
        onPressure = handler
        writer = FlowRecordWriter(
            path: paths.recordsFile(configuration.workload, launch.instance),
            fileBytes: configuration.recordBound.fileBytes,
            sweeper: FlowRecordSweeper(
                paths: paths, workload: configuration.workload, instance: launch.instance,
                bound: configuration.recordBound, rights: configuration.accessRules),
            signer: FlowLogSigner(instance: launch.instance, incarnation: launch.incarnation),
            warn: { logger.error("\($0)") },
            pressed: { isPressed in
                loop.execute { handler.value?(isPressed) }
            })
    }

    /// Starts, reconfigures or stops the span exporter.
    func configureSpanExporter(for configuration: WorkloadConfiguration) {
        let wanted = configuration.telemetry
        guard wanted != spans?.endpoint else { return }
        spans = wanted.map { endpoint in
            let source = SpanSourceInstance(
                workload: workload, version: configuration.effectiveVersion, instance: instance)
            return SpanExporter(endpoint, source: source, on: loop) { [logger] in logger.warning("\($0)") }
        }
    }

    /// Calls `handler` on the event loop when the record writer falls behind or recovers.
    func setBackpressureHandler(_ handler: @escaping (Bool) -> Void) { onPressure.value = handler }

    func append(_ record: FlowRecord) {
        metrics.record(record)
        writer.append(record)
        spans?.append(record)
    }
}
