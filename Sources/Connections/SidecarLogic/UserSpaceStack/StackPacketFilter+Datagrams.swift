// Reassembly of fragmented datagrams, and UDP replies that come from a different port than the request was sent to.

import Identity
import Primitives
import Workloads

extension StackPacketFilter {
    // MARK: Fragments

    /// Collects a fragment from the workload. The datagram is filtered only after reassembly, because only the first fragment
    /// identifies the destination port.
    mutating func receiveFragment(_ frame: RawSpan, at now: MonotonicTime, effects: inout [PacketAction]) {
        guard let fragment = IPv4Fragment(frame), fragment.hardwareSource == configuration.hardware,
            fragment.source == configuration.own,
            fragment.hardwareDestination == meshRange.gatewayMACAddress,
            fragment.destination.number < 0xE000_0000, fragment.protocol == FlowProtocol.udp.rawValue,
            !meshRange.contains(fragment.destination) || forwardsDatagramsToSidecar(to: fragment.destination)
        else {
            counters.fragments &+= 1
            return
        }
        guard let whole = fragments.add(fragment, in: frame),
            let datagram = UDPDatagram.parse(whole, from: fragment.source, to: fragment.destination)
        else { return }
        guard !meshRange.contains(fragment.destination) else {
            return effects.append(.report(.datagram(datagram.tuple, datagram.data)))
        }
        filterReassembledEgressDatagram(whole, fragment, at: now, effects: &effects)
    }

    private func forwardsDatagramsToSidecar(to address: IPv4Address) -> Bool {
        configuration.datapath == .slirp && meshRange.isDialableAddress(address)
            && address != configuration.own
    }

    /// Filters a reassembled datagram that leaves the mesh. If it is allowed, libslirp receives it in a single frame, regardless
    /// of its size.
    private mutating func filterReassembledEgressDatagram(
        _ datagram: [UInt8], _ last: IPv4Fragment, at now: MonotonicTime, effects: inout [PacketAction]
    ) {
        let frame = writer.unfragmentedFrame(datagram, from: last.source, to: last.destination)
        let span = frame.span.bytes
        guard case .ipv4(let packet)? = try? EthernetFrame(span), let read = UDPDatagram(packet, in: span)
        else { return }
        var judged: [PacketAction] = []
        filterOutboundEgressDatagram(read, packet, in: span, at: now, effects: &judged)
        for effect in judged {
            switch effect {
            case .input(let flow): effects.append(.inject(frame, flow))
            case .hearSidecar:
                // The filter must first read the sidecar's pending messages, and then processes the last fragment again. Put the
                // earlier fragments back, so that the datagram can be reassembled then.
                fragments.restorePartialDatagram(from: datagram, without: last)
                effects.append(effect)
            default: effects.append(effect)
            }
        }
    }

    // MARK: UDP replies from a different port

    /// Opens a UDP flow for a reply from a different port of a host that the workload has contacted. The workload may then
    /// continue with that port from its original source port, as TFTP does (RFC 1350 §4). Returns false if no request matches or
    /// there are too many UDP flows.
    mutating func openFlowForReplyFromOtherPort(_ flow: StackFlowKey, at now: MonotonicTime) -> Bool {
        guard let port = asked[flow.toAnyPort]?.last, associationCount < Limits.stackAssociationsMaximum
        else { return false }
        var effects: [PacketAction] = []
        openEgressFlow(flow, at: now, effects: &effects)
        let askedPort = egress[flow.withDestinationPort(port)]?.askedPort ?? port
        egress[flow]?.askedPort = askedPort
        for case .report(let report) in effects { lateReports.append(report) }
        return true
    }

    mutating func emitDeferredFlowReports(effects: inout [PacketAction]) {
        for report in lateReports { effects.append(.report(report)) }
        lateReports.removeAll()
    }

    mutating func forgetUDPDestinationPort(of flow: StackFlowKey) {
        guard var ports = asked[flow.toAnyPort] else { return }
        ports.removeAll { $0 == flow.destination.port }
        asked[flow.toAnyPort] = ports.isEmpty ? nil : ports
    }
}

extension StackFlowKey {
    func withDestinationPort(_ port: UInt16) -> StackFlowKey {
        StackFlowKey(
            flowProtocol, sourcePort: sourcePort, destination: IPv4Endpoint(destination.address, port))
    }

    /// This flow with destination port 0, used as the key for all flows from this source port to this destination host.
    var toAnyPort: StackFlowKey { withDestinationPort(0) }
}
