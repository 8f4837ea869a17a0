// Validates and handles the reports of the user-space stack's process, which isn't trusted.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SidecarLogic
import Workloads

extension UserSpaceStackClient {
    func readAndHandleStackReports() {
        for _ in 0..<UserSpaceStackClient.messagesAtOnce {
            guard running != nil else { return }
            switch running?.channel.receive() {
            case .message(let bytes, let flow):
                do throws(UserSpaceStackMessageError) {
                    if !handleStackReport(try UserSpaceStackReport(bytes), attachedDescriptor: flow) {
                        return stopProcess("protocol violation")
                    }
                } catch {
                    if flow >= 0 { close(flow) }
                    return stopProcess("\(error)")
                }
            case .end: return stopProcess("control socket closed")
            case .nothing, nil: return
            }
        }
    }

    /// Handles a report. Returns false if it violates the protocol.
    private func handleStackReport(_ report: UserSpaceStackReport, attachedDescriptor flow: Int32) -> Bool {
        if case .flow(let id, let tuple) = report {
            return handleFlowOpenedReport(descriptor: flow, queryNumber: id.number, tuple: tuple)
        }
        guard flow < 0 else {
            close(flow)
            return false
        }
        switch report {
        case .ready, .flow: break
        case .settled: completeBacklogMeasurement(DrainBacklog())
        case .backlog(let connections, let bytes):
            completeBacklogMeasurement(DrainBacklog(connections: Int(connections), bytes: Int(bytes)))
        case .ended(let id, let isClean):
            guard id.number <= UserSpaceStackClient.numberMask else { return false }
            delegate?.stack(self, ended: connectionID(forQueryNumber: id.number), isClean: isClean)
        case .counters(let counters): delegate?.stack(self, counts: counters)
        case .question(let id, let tuple):
            guard isToVirtualIP(tuple), recordPendingConnectionQuery(number: id.number, tuple: tuple) else {
                return false
            }
            delegate?.stack(
                self, asks: connectionID(forQueryNumber: id.number), from: Endpoint(tuple.source),
                to: Endpoint(tuple.destination))
        case .datagram(let tuple, let data):
            let isQuestion: Bool =
                tuple.source.address == settings.own && interceptsDNS(at: Endpoint(tuple.destination))
            guard isToVirtualIP(tuple) || isQuestion else { return false }
            delegate?.stack(
                self, received: data, from: Endpoint(tuple.source), to: Endpoint(tuple.destination))
        case .egress(let report):
            guard report.tuple.source.address == settings.own,
                !meshRange.contains(report.tuple.destination.address)
            else { return false }
            delegate?.stack(self, reports: report)
        }
        return true
    }

    private func handleFlowOpenedReport(descriptor flow: Int32, queryNumber number: UInt64, tuple: FourTuple)
        -> Bool
    {
        guard flow >= 0, mesh_is_unix_stream(flow) == 1, isFlowApproved(queryNumber: number, tuple: tuple)
        else {
            if flow >= 0 { close(flow) }
            return false
        }
        // Reset the connection if the sidecar withdrew its permission for the destination while this report was in transit.
        let isLate = served[tuple.destination] == false
        guard let delegate, !isLate else {
            resetConnection(from: Endpoint(tuple.destination), to: Endpoint(tuple.source))
            close(flow)
            return true
        }
        delegate.stack(
            self, opened: flow, for: connectionID(forQueryNumber: number), from: Endpoint(tuple.source),
            to: Endpoint(tuple.destination))
        return true
    }

    /// Returns whether the user-space TCP/IP stack may open this connection. Either the stack has asked and the sidecar has
    /// approved, or the destination was approved in advance.
    private func isFlowApproved(queryNumber number: UInt64, tuple: FourTuple) -> Bool {
        guard number <= UserSpaceStackClient.numberMask else { return false }
        if let known = running?.questions.removeValue(forKey: number) {
            return known.isOpen && known.tuple == tuple
        }
        return isToVirtualIP(tuple) && served[tuple.destination] != nil
    }

    private func isToVirtualIP(_ tuple: FourTuple) -> Bool {
        settings.datapath == .slirp && tuple.source.address == settings.own
            && meshRange.isDialableAddress(tuple.destination.address)
    }

    /// Records that the user-space TCP/IP stack has asked whether it may open a connection. Returns false if the query's number
    /// is invalid or already in use.
    ///
    /// If the table is full, the older half of the queries is evicted. Queries can be left over when the workload gives up or the
    /// stack times out.
    private func recordPendingConnectionQuery(number: UInt64, tuple: FourTuple) -> Bool {
        guard number <= UserSpaceStackClient.numberMask, let count = running?.questions.count,
            running?.questions[number] == nil
        else { return false }
        let most = Limits.stackFlowsMaximum + Limits.stackHeldMaximum
        if count >= most {
            let oldest = running?.questions.keys.sorted().prefix(most / 2) ?? []
            for number in oldest { running?.questions[number] = nil }
        }
        running?.questions[number] = (tuple, false)
        return true
    }

    // MARK: Query IDs

    static let generationShift: UInt64 = 40
    static let numberMask: UInt64 = 1 << generationShift - 1
    static let generationMask: UInt64 = 1 << 24 - 1

    /// Returns a query ID that stays unique when the user-space TCP/IP stack restarts. The ID combines the query's number with
    /// the generation number of the stack's process.
    private func connectionID(forQueryNumber number: UInt64) -> UserSpaceStackConnectionID {
        UserSpaceStackConnectionID(number: generation << UserSpaceStackClient.generationShift | number)
    }
}
