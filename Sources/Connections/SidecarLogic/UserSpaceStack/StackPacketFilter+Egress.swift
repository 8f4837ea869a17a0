// Filters flows that leave the mesh, using the allow-list provided by the sidecar.

import Identity
import Primitives
import Workloads

struct EgressAllowListKey: Hashable, Sendable {
    var endpoint: IPv4Endpoint
    var flowProtocol: FlowProtocol

    /// The period in which an allow-list entry permits new flows. If `until` is nil, the period lasts as long as the
    /// configuration lists the address.
    struct ValidityPeriod: Sendable {
        var until: MonotonicTime?

        func isValid(at now: MonotonicTime) -> Bool { until.map { now < $0 } ?? true }
    }
}

struct EgressFlowState: Sendable {
    var openedAt: MonotonicTime
    var lastAt: MonotonicTime
    /// The number of payload bytes that the workload has sent. `received` counts those that libslirp has sent to it.
    var sent: UInt64 = 0
    var received: UInt64 = 0
    var numbers = TCPSequenceState()
    /// Whether the flow's permission was revoked. The flow then passes no data, and remains only until libslirp closes its socket.
    var isRevoked = false
    /// The remote port to which the workload sent its original request. Set if the remote host replies from a different port, as
    /// in TFTP.
    var askedPort: UInt16?
}

extension StackPacketFilter {
    // MARK: The allow-list

    /// Adds an endpoint to the allow-list. Returns false, without adding it, if the list is full or the address may not be allowed.
    package mutating func allowEgress(
        _ endpoint: IPv4Endpoint, _ flowProtocol: FlowProtocol, until: MonotonicTime?,
        at now: MonotonicTime
    ) -> Bool {
        let allowance = EgressAllowListKey(endpoint: endpoint, flowProtocol: flowProtocol)
        switch EgressAddressClass(endpoint.address) {
        case .never: return false
        // A private, shared or link-local address is allowed only if the config lists it or its network, and such an entry has no
        // expiry. So reject a new entry with an expiry for such an address. An expiry may only end an existing entry.
        case .inward where until != nil && allowances[allowance] == nil: return false
        case .inward, .outward: break
        }
        if allowances[allowance] == nil, allowances.count >= Limits.stackAllowancesMaximum {
            allowances = allowances.filter { $0.value.isValid(at: now) }
            guard allowances.count < Limits.stackAllowancesMaximum else { return false }
        }
        allowances[allowance] = EgressAllowListKey.ValidityPeriod(until: until)
        return true
    }

    /// Adds a range of addresses or ports to the allow-list, for TCP and UDP. Returns false if the list is full or the address
    /// may not be allowed.
    package mutating func allowEgress(_ range: EgressRange, until: MonotonicTime?, at now: MonotonicTime)
        -> Bool
    {
        if let address = range.addresses.singleAddress?.v4 {
            switch EgressAddressClass(IPv4Address(number: address)) {
            case .never: return false
            case .inward where until != nil && ranges[range] == nil: return false
            case .inward, .outward: break
            }
        }
        if ranges[range] == nil, ranges.count >= Limits.stackRangesMaximum {
            ranges = ranges.filter { $0.value.isValid(at: now) }
            guard ranges.count < Limits.stackRangesMaximum else { return false }
        }
        ranges[range] = EgressAllowListKey.ValidityPeriod(until: until)
        return true
    }

    /// Removes `endpoint` from the allow-list, and immediately closes its open flows unless another entry allows them. TCP flows
    /// are reset at both ends.
    package mutating func revokeEgress(
        _ endpoint: IPv4Endpoint, _ flowProtocol: FlowProtocol, at now: MonotonicTime,
        effects: inout [PacketAction]
    ) {
        allowances[EgressAllowListKey(endpoint: endpoint, flowProtocol: flowProtocol)] = nil
        closeRevokedFlows(at: now, effects: &effects) {
            $0.flowProtocol == flowProtocol && $0.destination == endpoint
        }
    }

    package mutating func revokeEgress(
        _ range: EgressRange, at now: MonotonicTime, effects: inout [PacketAction]
    ) {
        ranges[range] = nil
        // Match the range regardless of where the address is now (this host, the local network or elsewhere), because that may
        // have changed since the flow was allowed.
        closeRevokedFlows(at: now, effects: &effects) { range.contains(Endpoint($0.destination), at: .link) }
    }

    /// Closes the flows that match `wasAllowed` and that no remaining entry allows. Each flow is checked against the destination
    /// that the workload originally addressed.
    private mutating func closeRevokedFlows(
        at now: MonotonicTime, effects: inout [PacketAction], where wasAllowed: (StackFlowKey) -> Bool
    ) {
        emitDeferredFlowReports(effects: &effects)
        for (flow, state) in egress where !state.isRevoked {
            let asked = state.askedPort.map(flow.withDestinationPort) ?? flow
            guard wasAllowed(asked), !isEgressAllowed(asked, at: now) else { continue }
            guard flow.flowProtocol == .tcp else {
                closeEgressFlow(flow, .revoked, at: now, effects: &effects)
                continue
            }
            egress[flow]?.isRevoked = true
            resetWorkloadAndSlirpSides(
                of: addressFourTuple(of: flow), sequenceState: state.numbers, effects: &effects)
            reportEgressClose(flow, state, .revoked, at: now, effects: &effects)
        }
    }

    private func isEgressAllowed(_ flow: StackFlowKey, at now: MonotonicTime) -> Bool {
        let allowance = EgressAllowListKey(endpoint: flow.destination, flowProtocol: flow.flowProtocol)
        if let term = allowances[allowance], term.isValid(at: now) { return true }
        return ranges.contains { range, term in
            term.isValid(at: now)
                && range.contains(
                    Endpoint(flow.destination), at: configuration.scope(flow.destination.address))
        }
    }

    // MARK: Frames

    mutating func filterOutboundEgressSegment(
        _ segment: TCPSegment, _ packet: IPv4Packet, in frame: RawSpan, at now: MonotonicTime,
        effects: inout [PacketAction]
    ) {
        let flow = StackFlowKey(
            .tcp, sourcePort: segment.sourcePort,
            destination: IPv4Endpoint(packet.destination, segment.destinationPort))
        if let state = egress[flow] {
            guard !state.isRevoked else { return refuseWithReset(segment, packet, effects: &effects) }
            // Detect a new connection that reuses the addresses of a flow in TIME-WAIT. The new connection needs its own
            // permission check.
            let isNew =
                segment.isInitialSYN
                && state.numbers.workloadNext != segment.sequence &+ segment.sequenceLength
            // Drop the SYN while the previous connection is still being reset. The kernel will retransmit it.
            if isNew, isResetting(flow) { return }
            if isNew, let refusal = egressRefusalReason(of: flow, at: now) {
                if mayBeAllowedByUnreadCommands(refusal) { return effects.append(.hearSidecar) }
                refuseWithReset(segment, packet, effects: &effects)
                return reportEgressRefusal(refusal, of: flow, at: now, effects: &effects)
            }
            egress[flow]?.sent &+= UInt64(segment.dataCount)
            if egress[flow]?.numbers.recordWorkloadSegment(segment) == true { finished.append(flow) }
            egress[flow]?.lastAt = now
            return forwardToSlirp(segment, packet, in: frame, of: flow, at: now, effects: &effects)
        }
        guard segment.isInitialSYN else { return refuseWithReset(segment, packet, effects: &effects) }
        guard let refusal = egressRefusalReason(of: flow, at: now) else {
            openEgressFlow(flow, at: now, effects: &effects)
            _ = egress[flow]?.numbers.recordWorkloadSegment(segment)
            return effects.append(.open(flow))
        }
        if mayBeAllowedByUnreadCommands(refusal) { return effects.append(.hearSidecar) }
        refuseWithReset(segment, packet, effects: &effects)
        reportEgressRefusal(refusal, of: flow, at: now, effects: &effects)
    }

    mutating func filterOutboundEgressDatagram(
        _ datagram: UDPDatagram, _ packet: IPv4Packet, in frame: RawSpan, at now: MonotonicTime,
        effects: inout [PacketAction]
    ) {
        let flow = StackFlowKey(
            .udp, sourcePort: datagram.sourcePort,
            destination: IPv4Endpoint(packet.destination, datagram.destinationPort))
        if served.contains(flow.destination) {
            // The destination is one of the host's DNS servers. The sidecar answers the query itself if the `egress` rules don't
            // allow that server, or if the queried name ends in `.mesh`.
            let data: [UInt8] = frame.copy(datagram.data)
            let mayLeave: Bool = egress[flow] != nil || isEgressAllowed(flow, at: now)
            if !mayLeave, !hasHeard { return effects.append(.hearSidecar) }
            if !mayLeave || (try? DNSQuestion(reading: data))?.name.hasSuffix(".mesh") == true {
                return effects.append(.report(.datagram(addressFourTuple(of: flow), data)))
            }
        }
        if egress[flow] == nil {
            if associationCount >= Limits.stackAssociationsMaximum {
                evictIdleAssociations(at: now, effects: &effects)
            }
            if let refusal = egressRefusalReason(of: flow, at: now) {
                if mayBeAllowedByUnreadCommands(refusal) { return effects.append(.hearSidecar) }
                sendICMPUnreachable(
                    for: packet, in: frame, code: .administrativelyProhibited, effects: &effects)
                return reportEgressRefusal(refusal, of: flow, at: now, effects: &effects)
            }
            openEgressFlow(flow, at: now, effects: &effects)
        }
        egress[flow]?.sent &+= UInt64(datagram.data.count)
        egress[flow]?.lastAt = now
        effects.append(.input(flow))
    }

    private func egressRefusalReason(of flow: StackFlowKey, at now: MonotonicTime)
        -> EgressFlowReport.Refusal?
    {
        if EgressAddressClass(flow.destination.address) == .never { return .forbidden }
        guard isEgressAllowed(flow, at: now) else { return .notAllowed }
        let hasAssociation =
            flow.flowProtocol == .tcp || associationCount < Limits.stackAssociationsMaximum
        return canOpenSocket && hasAssociation ? nil : .limit
    }

    private func mayBeAllowedByUnreadCommands(_ refusal: EgressFlowReport.Refusal) -> Bool {
        refusal == .notAllowed && !hasHeard
    }

    mutating func openEgressFlow(_ flow: StackFlowKey, at now: MonotonicTime, effects: inout [PacketAction]) {
        egress[flow] = EgressFlowState(openedAt: now, lastAt: now)
        if flow.flowProtocol == .udp {
            associationCount += 1
            asked[flow.toAnyPort, default: []].append(flow.destination.port)
        }
        effects.append(
            .report(.egress(EgressFlowReport(flow.flowProtocol, addressFourTuple(of: flow), .opened))))
    }

    private mutating func reportEgressRefusal(
        _ refusal: EgressFlowReport.Refusal, of flow: StackFlowKey, at now: MonotonicTime,
        effects: inout [PacketAction]
    ) {
        switch refusals.recordRefusal(refusal, flow: flow, tuple: addressFourTuple(of: flow), at: now) {
        case .now(let report): effects.append(.report(.egress(report)))
        case .later: break
        case .never: counters.unreported &+= 1
        }
    }

    // MARK: Closing flows

    mutating func closeEgressFlow(
        _ flow: StackFlowKey, _ end: EgressFlowReport.CloseCause, at now: MonotonicTime,
        effects: inout [PacketAction]
    ) {
        guard let state = egress.removeValue(forKey: flow) else { return }
        if flow.flowProtocol == .udp {
            associationCount -= 1
            forgetUDPDestinationPort(of: flow)
        }
        // Don't report the close of a revoked flow, because the close was already reported at the revocation.
        if !state.isRevoked { reportEgressClose(flow, state, end, at: now, effects: &effects) }
    }

    private func reportEgressClose(
        _ flow: StackFlowKey, _ state: EgressFlowState, _ end: EgressFlowReport.CloseCause,
        at now: MonotonicTime,
        effects: inout [PacketAction]
    ) {
        let event = EgressFlowReport.Event.closed(
            end, sent: state.sent, received: state.received,
            milliseconds: (now - state.openedAt).milliseconds)
        effects.append(
            .report(.egress(EgressFlowReport(flow.flowProtocol, addressFourTuple(of: flow), event))))
    }

    mutating func expireUDPAssociations(at now: MonotonicTime, effects: inout [PacketAction]) {
        guard associationCount > 0 else { return }
        for (flow, state) in egress
        where flow.flowProtocol == .udp && now - state.lastAt >= Limits.associationIdleTime {
            closeEgressFlow(flow, .idle, at: now, effects: &effects)
        }
    }

    private mutating func evictIdleAssociations(at now: MonotonicTime, effects: inout [PacketAction]) {
        let flows = egress
        let evicted = eviction.selectIdleAssociations(
            from: flows.filter { $0.key.flowProtocol == .udp }.map { ($0.key, $0.value.lastAt) }, at: now)
        for flow in evicted { closeEgressFlow(flow, .idle, at: now, effects: &effects) }
    }

    // MARK: From libslirp

    /// The verdict on a frame that libslirp writes.
    package enum FrameVerdict: Equatable, Sendable {
        case pass
        case drop
        /// Drop the frame, and pass this reply to libslirp as if the workload had sent it.
        case answer([UInt8])
        /// Send this frame to the workload instead of the original.
        case replace([UInt8])
    }

    /// Decides whether to pass, drop, replace or answer a frame that libslirp sends to the workload.
    ///
    /// - Parameter isAtEnd: returns whether a connection's socket has received a FIN after the given byte count (modulo 2³²).
    package mutating func filterFrameToWorkload(
        _ frame: RawSpan, at now: MonotonicTime, hasReceivedFIN isAtEnd: (StackFlowKey, UInt32) -> Bool
    ) -> FrameVerdict {
        // ARP frames pass. Of a fragmented datagram only the first fragment is checked, because the later ones are useless without it.
        guard case .ipv4(let packet)? = try? EthernetFrame(frame) else {
            return isFirstFragment(frame) ? filterFragment(frame, at: now) : .pass
        }
        switch packet.protocol {
        case FlowProtocol.tcp.rawValue:
            guard var segment = TCPSegment(packet, in: frame) else { return .drop }
            let flow = StackFlowKey(
                .tcp, sourcePort: segment.destinationPort,
                destination: IPv4Endpoint(packet.source, segment.sourcePort))
            let change: FrameVerdict? = filterSlirpSegmentForShutdown(
                segment, packet, in: frame, of: flow, at: now, isAtEnd: isAtEnd)
            guard change != .drop else { return .drop }
            if change != nil { segment.flags.remove(.fin) }
            let verdict: FrameVerdict =
                meshRange.contains(packet.source)
                ? filterSegmentFromVirtualIP(segment, of: flow)
                : filterInboundEgressSegment(segment, of: flow, at: now)
            return verdict == .pass ? change ?? .pass : verdict
        case FlowProtocol.udp.rawValue: return filterDatagram(frame, packet.source, packet.payload, at: now)
        default: return .pass
        }
    }

    private func isFirstFragment(_ frame: RawSpan) -> Bool {
        IPv4Fragment(frame).map { $0.offset == 0 } ?? false
    }

    private mutating func filterFragment(_ frame: RawSpan, at now: MonotonicTime) -> FrameVerdict {
        guard let fragment = IPv4Fragment(frame), fragment.protocol == FlowProtocol.udp.rawValue
        else { return .drop }
        return filterDatagram(frame, fragment.source, fragment.payload, at: now)
    }

    /// Passes an inbound datagram only if the workload has already sent to the sender's address. libslirp's socket would accept
    /// datagrams from any sender.
    private mutating func filterDatagram(
        _ frame: RawSpan, _ source: IPv4Address, _ payload: Range<Int>, at now: MonotonicTime
    ) -> FrameVerdict {
        guard payload.count >= UDPDatagram.headerCount else { return .drop }
        let start = payload.lowerBound
        let flow = StackFlowKey(
            .udp, sourcePort: frame.uint16(start + 2),
            destination: IPv4Endpoint(source, frame.uint16(start)))
        if egress[flow] == nil, !openFlowForReplyFromOtherPort(flow, at: now) { return .drop }
        let count = max(0, Int(frame.uint16(start + 4)) - UDPDatagram.headerCount)
        egress[flow]?.received &+= UInt64(count)
        egress[flow]?.lastAt = now
        return .pass
    }

    private mutating func filterInboundEgressSegment(
        _ segment: TCPSegment, of flow: StackFlowKey, at now: MonotonicTime
    ) -> FrameVerdict {
        guard let state = egress[flow] else { return .pass }
        guard !state.isRevoked else { return verdictForClosedFlow(segment, flow) }
        egress[flow]?.received &+= UInt64(segment.dataCount)
        if egress[flow]?.numbers.recordSlirpSegment(segment) == true { finished.append(flow) }
        egress[flow]?.lastAt = now
        return .pass
    }
}
