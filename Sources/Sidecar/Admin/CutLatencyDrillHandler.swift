import Logging
import Primitives
import SidecarLogic
import SidecarProtocol
import Transport

/// Handles `POST /drill`, which measures how long this sidecar currently takes to cut (forcibly close) connections.
final class CutLatencyDrillHandler {
    private let driver: SidecarDriver
    /// The running drill, if any.
    private var drill: CutLatencyDrill?

    init(_ driver: SidecarDriver) { self.driver = driver }

    /// Starts a drill, which measures how fast this sidecar closes connections that are no longer allowed. The request body is
    /// the number of samples, or empty for the default.
    func startDrill(_ body: [UInt8], _ answer: @escaping (AdminResponse) -> Void) {
        let text = String(decoding: body, as: UTF8.self)
        guard let samples = text.isEmpty ? 100 : Int(text), (1...Limits.drillSamplesMaximum).contains(samples)
        else {
            return answer(
                .text(400, "\"\(text.prefix(20))\" isn't a number from 1 to \(Limits.drillSamplesMaximum)"))
        }
        guard drill == nil else { return answer(.text(409, "a drill is already running")) }
        guard driver.stage == .ready else { return answer(.text(409, "\(driver.workload) isn't ready")) }
        let epoch = driver.core.decisionEpoch.number
        do {
            drill = try CutLatencyDrill(samples: samples, on: driver.socketEvents) { [unowned self] outcome in
                drill = nil
                answer(response(outcome, epochBefore: epoch))
            }
            driver.logger.info("drill: measuring the time to close \(samples) test connections")
            drill?.start()
        } catch {
            answer(.text(500, "cannot start the drill: \(error)"))
        }
    }

    private func response(_ outcome: CutLatencyDrill.Outcome, epochBefore: UInt64) -> AdminResponse {
        switch outcome {
        case .failure(let failure):
            driver.logger.error("drill: \(failure)")
            return .text(500, "\(failure)")
        case .success(let drill):
            return .json { json in
                json.member("samples_ns", array: drill.samples) { $0.value($1) }
                json.member("last_byte_max_ns", drill.lastByteMaximum)
                json.member("bytes_after_cut", drill.bytesAfterCut)
                json.member("decision_epoch_before", epochBefore)
                json.member("decision_epoch_after", driver.core.decisionEpoch.number)
                json.member("flows_open", driver.core.status.flowCount)
            }
        }
    }
}
