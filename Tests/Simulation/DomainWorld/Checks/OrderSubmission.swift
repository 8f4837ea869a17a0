// Follows the orders that commands and jobs send to a runner, so that the checks know who has caused each accepted order.

import Identity
import Orders
import Placement
import Primitives
import Workloads

/// The orders of one connection to a runner.
final class OrderSubmission {
    /// A batch that the runner has yet to answer, with the orders that it would replace.
    struct Batch {
        let orders: [(order: PlacementOrder, bytes: [UInt8], former: PlacementOrder?)]
        let formerWorks: [DeployedWorkloadList.PlacedWorkload]
    }

    let origin: DomainLedger.Origin
    fileprivate var staged: [[UInt8]] = []
    fileprivate var batch: Batch?

    init(by origin: DomainLedger.Origin) { self.origin = origin }
}

extension DomainWorld {
    /// Is called for each message between a runner and a client. Some planted defects change the message.
    func observe(
        _ frame: inout ArraySlice<UInt8>, of submission: OrderSubmission, sentBy process: SimulatedProcess
    ) {
        let host: DomainMachine = process.host
        guard process !== host.runnerProcess else {
            guard submission.batch != nil else { return }
            if case .done? = try? RunnerResponse(canonical: Array(frame.dropFirst(4))) {
                accept(submission, on: host)
            }
            return finish(submission, on: host)
        }
        guard let request = try? RunnerRequest(canonical: Array(frame.dropFirst(4))) else { return }
        switch request {
        case .place, .commit, .watch, .stage: if interrupts(process) { return }
        default: break
        }
        switch request {
        case .stage(var bytes, let expected):
            if defect == .dropsGroups || defect == .dropsTakeoverSession,
                var order = PlacementOrder(accepted: bytes),
                case .run(var spec, let isStopped, let turn) = order.subject
            {
                if defect == .dropsGroups {
                    spec.placement.data.group = ""
                } else {
                    spec.placement.data.takeoverSession = 0
                }
                order.subject = .run(spec, isStopped: isStopped, turn: turn)
                bytes = order.signed(by: DomainKeys.operatorKey, certificate: DomainKeys.operatorCertificate)
                frame = LengthPrefix.frame(RunnerRequest.stage(bytes, expecting: expected).encoded())[...]
            }
            submission.staged.append(bytes)
        case .place(let bytes): submit([bytes], by: submission, on: host)
        case .commit:
            submit(submission.staged, by: submission, on: host)
            submission.staged = []
        default: break
        }
    }

    /// A runner saves an order before it acts on it, and may lose power before it answers.
    func observeWrite(of bytes: UnsafeMutableRawBufferPointer, on host: DomainMachine) {
        for submission in host.submissions
        where submission.batch?.orders.contains(where: { $0.bytes.elementsEqual(bytes) }) == true {
            accept(submission, on: host)
        }
    }

    private func submit(_ batch: [[UInt8]], by submission: OrderSubmission, on host: DomainMachine) {
        submission.batch = OrderSubmission.Batch(
            orders: batch.compactMap { bytes in
                guard let order = PlacementOrder(accepted: bytes) else { return nil }
                switch order.subject {
                case .run(let spec, _, _): return (order, bytes, host.order(of: spec.workload))
                case .remove(let name): return (order, bytes, host.order(of: name))
                case .host(let name, _, _): return (order, bytes, host.order(ofHost: name))
                }
            }, formerWorks: host.works)
        host.submissions.append(submission)
    }

    private func accept(_ submission: OrderSubmission, on host: DomainMachine) {
        guard let batch = submission.batch else { return }
        finish(submission, on: host)
        noteOrders(batch, on: host, by: submission.origin)
        for (order, _, former) in batch.orders {
            checkHostOrder(order, after: former, on: host, by: submission.origin)
            trace(host, "orders \(DomainWorld.wording(of: order))")
            guard let spec = order.spec else { continue }
            if spec.workload == scenario.names[0] { ledger.lastHome = spec.placement.home }
            if let home = self.host(spec.placement.home) { upgrade(home) }
        }
    }

    private func finish(_ submission: OrderSubmission, on host: DomainMachine) {
        submission.batch = nil
        host.submissions.removeAll { $0 === submission }
    }

    private static func wording(of order: PlacementOrder) -> String {
        switch order.subject {
        case .run(let spec, let isStopped, _):
            "\(spec.workload) \(isStopped ? "stopped " : "")on \(spec.placement.home) in epoch"
                + " \(spec.placement.data.epoch) \(spec.placement.data.group)"
        case .remove(let name): "\(name) removed"
        case .host(let name, let duty, _): "\(name) \(duty)"
        }
    }
}
