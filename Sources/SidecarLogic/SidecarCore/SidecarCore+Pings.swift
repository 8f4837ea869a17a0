// Echo requests of the workload. The kernel or the user-space stack answers for every address of the mesh, so a request is
// let through only where its callee runs and accepts this workload.

import Identity
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// Whether an echo request to this address may go on.
    package func passesPing(to address: IPAddress) -> Bool {
        guard let number = addresses?.v4(of: address), ranges.own.isDialled(IPv4Address(number: number))
        else {
            return true
        }
        let twin = IPAddress(v4: number)
        if twin == ranges.own.nameService.address { return true }
        if twin == ranges.own.state.address { return configuration.hasState }
        guard let name = addresses?.workload(at: number) else { return false }
        return sessions(of: name, in: subset(at: number)).contains { id in
            guard let link = links[id], !link.hearing.isMute, let ports = link.verdicts?.ports else {
                return false
            }
            return ports.isEmpty || ports.contains { $0.verdict != .deny }
        }
    }

    /// Looks for the callee and tries its sessions, as a new flow does: later requests find out whether it is there.
    mutating func pinged(_ address: IPAddress) {
        guard !isStopping, let number = addresses?.v4(of: address),
            let name = addresses?.workload(at: number),
            let callee = callees[name]
        else { return }
        if callee.sessions.isEmpty { want(name) }
        if let subset = subset(at: number) { want(subset, of: name) }
        for link in callee.sessions { awaitWord(of: link) }
    }
}
