// A changed config is taken over by a running sidecar. Where that refuses, the instance is started anew.

import Glibc
import Primitives
import SidecarProtocol
import SystemIO

extension Runner {
    struct Reload {
        let process: pid_t
        let socket: Int32
        let token: UInt64
    }

    /// Sends the live keys of a spec to an instance's sidecar, where they have changed.
    ///
    /// - Returns: false where only a new start puts them in force.
    func reload(_ entry: InstanceSupervisor.Kept, to spec: WorkloadSpec) -> Bool {
        guard case .running(let process, _) = entry.phase, var wanted = spec.typed,
            entry.spec.typed?.liveKeysChanged(in: wanted).isEmpty != true
        else { return true }
        guard let running = instances.configuration(of: process) else { return false }
        // Its launcher keeps a UDP port for as long as it runs, and the gateway is to have it.
        if !spec.published.isEmpty,
            running.publish.contains(where: { $0.port.protocol == .udp && $0.callee == nil })
        {
            return false
        }
        for key in ConfigurationKey.all where key.change != .live { key.copy(running, &wanted) }
        guard reloads[entry.slot] != nil || !running.liveKeysChanged(in: wanted).isEmpty else { return true }
        endReload(entry.slot)
        guard let socket = instances.post("/reload", wanted.encoded(), to: process) else { return false }
        reloads[entry.slot] = Reload(
            process: process, socket: socket, token: watch(socket, as: .reload(entry.slot)))
        return true
    }

    func takeReload(_ slot: Slot) {
        guard let reload = reloads[slot] else { return }
        var buffer = [UInt8](repeating: 0, count: 4_096)
        let count = recv(reload.socket, &buffer, buffer.count, 0)
        if count < 0, errno == EAGAIN || errno == EINTR { return }
        endReload(slot)
        guard !buffer.starts(with: "HTTP/1.1 200".utf8),
            case .running(reload.process, _)? = keeper.kept[slot]?.phase
        else { return }
        let answer = buffer[..<max(0, count)].split(separator: UInt8(ascii: "\n")).last ?? []
        log(
            "\(slot) is restarted, since its sidecar refuses the change: \(String(decoding: answer, as: UTF8.self))"
        )
        carryOut(keeper.restart(slot, at: MonotonicTime.current()))
    }

    func endReload(_ slot: Slot) {
        guard let reload = reloads.removeValue(forKey: slot) else { return }
        sources[reload.token] = nil
        close(reload.socket)
    }
}
