// Filtering of the workload's ICMP echo requests. The kernel or the user-space stack would reply for every mesh address, so a
// request is let through only if the callee is running and accepts this workload.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// Whether an echo request to this address may pass.
    package func allowsPing(to address: IPAddress) -> Bool {
        guard let number = addresses?.ipv4Address(for: address),
            ranges.own.isDialableAddress(IPv4Address(number: number))
        else {
            return true
        }
        let twin = IPAddress(v4: number)
        if twin == ranges.own.nameService.address { return true }
        if twin == ranges.own.stateEndpoint.address { return configuration.hasState }
        guard let name = addresses?.peer(at: number) else { return false }
        return calleeSessionIDs(of: name, in: instanceSubset(forAddress: number)).contains { id in
            guard let link = links[id], !link.liveness.isUnresponsive, let ports = link.verdicts?.ports else {
                return false
            }
            return ports.isEmpty || ports.contains { $0.verdict != .deny }
        }
    }

    /// Looks for instances of the pinged workload, and checks that the connected ones still respond. Later echo requests then
    /// show whether that workload is up.
    mutating func probeCalleeForPing(to address: IPAddress) {
        guard !isStopping, let number = addresses?.ipv4Address(for: address),
            let name = addresses?.peer(at: number),
            let callee = callees[name]
        else { return }
        if callee.sessions.isEmpty { subscribeAndConnectToCallee(name) }
        if let subset = instanceSubset(forAddress: number) { markSubsetInUseAndConnect(subset, of: name) }
        for link in callee.sessions { startPeerReplyTimeout(on: link) }
    }
}
