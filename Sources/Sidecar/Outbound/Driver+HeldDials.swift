// Connections and datagrams of the workload that find no listener, while their callee is asked.

import Identity
import Logging
import NIOCore
import Primitives
import SidecarLogic
import Transport
import Workloads

extension Driver {
    /// - Parameter release: called once, when there is a listener or the callee has none. The code that holds the dial checks
    ///   which.
    func hold(_ dial: RefusedDial, release: @escaping () -> Void) {
        guard heldDials.count < Limits.heldDialsMaximum, stage != .stopping else { return release() }
        lastHeldDial += 1
        let id = HeldDialID(number: lastHeldDial)
        heldDials[id] = release
        feed(.dialHeld(id, dial))
    }

    func releaseDial(_ id: HeldDialID) { heldDials.removeValue(forKey: id)?() }

    /// On `veth` the kernel holds such dials, where it can.
    func held(_ dials: [HeldPacket]) {
        for packet in dials {
            guard let dial = RefusedDial(sent: packet.bytes) else {
                tellLauncher(.goOn(packet.number))
                continue
            }
            hold(dial) { [unowned self] in tellLauncher(.goOn(packet.number)) }
        }
    }

    /// The kernel holds these in W, on both datapaths: pings, multicast, and calls to the own address.
    func judge(_ packets: [HeldPacket]) {
        for packet in packets {
            var passes = true
            if let sent = SentPacket(packet.bytes), sent.isICMP {
                passes = core.passesPing(to: sent.destination)
                feed(.pinged(sent.destination))
            } else if let dial = RefusedDial(sent: packet.bytes) {
                if dial.flowProtocol == .udp {
                    feed(.dialRefused(dial))
                } else {
                    callsItself(dial.destination)
                }
            }
            tellLauncher(.verdict(packet.number, passes: passes))
        }
    }

    /// The program reaches a port that it serves as its peers do: also on 127.0.0.1, or where `serves` leads.
    private func callsItself(_ dialled: Endpoint) {
        let port = ServicePort(dialled.port, .tcp)
        findPorts()
        let isPublished = core.configuration.publish.contains { $0.callee == nil && $0.target == port.port }
        guard stage == .ready, core.serves.contains(port) || isPublished, isListening(for: port) == true
        else { return }
        do { try ownPorts.expect(at: dialled, leadingTo: core.place(of: port).port) } catch {
            logger.warning("the program can't reach itself at \(dialled): \(error)")
        }
    }

    /// Handles dials that the kernel has refused. Where the kernel couldn't hold them the callee is asked all the same, for the
    /// next try.
    func refused(_ dials: [RefusedDial]) {
        for dial in dials {
            feed(.dialRefused(dial))
            if !holdsDials { hold(dial) {} }
        }
    }
}
