// Reassembly of fragmented datagrams, and answers that come from another port than was asked.

import Identity
import Primitives
import Workloads

extension StackGate {
    // MARK: Fragments

    /// A fragment doesn't say where it goes: the whole datagram is judged.
    mutating func receiveFragment(_ frame: RawSpan, at now: MonotonicTime, effects: inout [Effect]) {
        guard let fragment = IPv4Fragment(frame), fragment.hardwareSource == configuration.hardware,
            fragment.source == configuration.own,
            fragment.hardwareDestination == meshRange.gatewayHardware,
            fragment.destination.number < 0xE000_0000, fragment.protocol == FlowProtocol.udp.rawValue,
            !meshRange.contains(fragment.destination) || servesDatagrams(to: fragment.destination)
        else {
            counters.fragments &+= 1
            return
        }
        guard let whole = fragments.add(fragment, in: frame),
            let datagram = UDPDatagram.read(whole, from: fragment.source, to: fragment.destination)
        else { return }
        guard !meshRange.contains(fragment.destination) else {
            return effects.append(.report(.datagram(datagram.tuple, datagram.data)))
        }
        receiveEgress(whole, fragment, at: now, effects: &effects)
    }

    private func servesDatagrams(to address: IPv4Address) -> Bool {
        configuration.datapath == .slirp && meshRange.isDialled(address) && address != configuration.own
    }

    /// libslirp gets a datagram that leaves the mesh in one frame, however long.
    private mutating func receiveEgress(
        _ datagram: [UInt8], _ last: IPv4Fragment, at now: MonotonicTime, effects: inout [Effect]
    ) {
        let frame = writer.whole(datagram, from: last.source, to: last.destination)
        let span = frame.span.bytes
        guard case .ipv4(let packet)? = try? EthernetFrame(span), let read = UDPDatagram(packet, in: span)
        else { return }
        var judged: [Effect] = []
        receiveEgress(read, packet, in: span, at: now, effects: &judged)
        for effect in judged {
            switch effect {
            case .input(let flow): effects.append(.inject(frame, flow))
            case .hearSidecar:
                // The last fragment comes again, and finds the others.
                fragments.putBack(datagram, without: last)
                effects.append(effect)
            default: effects.append(effect)
            }
        }
    }

    // MARK: Answers from another port

    /// A host that was asked may answer from another port, and the workload may go on there from the port that
    /// it asked from, as TFTP does (RFC 1350 §4).
    mutating func openAnswer(_ flow: StackFlow, at now: MonotonicTime) -> Bool {
        guard let port = asked[flow.toAnyPort]?.last, associationCount < Limits.stackAssociationsMaximum
        else { return false }
        var effects: [Effect] = []
        open(flow, at: now, effects: &effects)
        let askedPort = egress[flow.to(port)]?.askedPort ?? port
        egress[flow]?.askedPort = askedPort
        for case .report(let report) in effects { lateReports.append(report) }
        return true
    }

    mutating func reportLate(effects: inout [Effect]) {
        for report in lateReports { effects.append(.report(report)) }
        lateReports.removeAll()
    }

    mutating func forgetAsked(_ flow: StackFlow) {
        guard var ports = asked[flow.toAnyPort] else { return }
        ports.removeAll { $0 == flow.destination.port }
        asked[flow.toAnyPort] = ports.isEmpty ? nil : ports
    }
}

extension StackFlow {
    func to(_ port: UInt16) -> StackFlow {
        StackFlow(flowProtocol, sourcePort: sourcePort, destination: IPv4Endpoint(destination.address, port))
    }

    /// Stands for all flows from this port to this host.
    var toAnyPort: StackFlow { to(0) }
}
