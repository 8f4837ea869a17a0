// Sends config changes to running sidecars. If a sidecar rejects a change, its instance is restarted.

import Glibc
import Primitives
import SystemIO
import Workloads

final class SidecarConfigReloader {
    private struct PendingReload {
        let process: pid_t
        let socket: Int32
        let token: UInt64
    }

    private let poller: EventPoller
    private let instances: RunningInstanceLocator
    private let log: (String) -> Void
    private var reloads: [Slot: PendingReload] = [:]

    init(poller: EventPoller, instances: RunningInstanceLocator, log: @escaping (String) -> Void) {
        self.poller = poller
        self.instances = instances
        self.log = log
    }

    /// The instances whose sidecars haven't yet responded to a config change.
    var slots: Set<Slot> { Set(reloads.keys) }

    /// If `spec` changes config keys that can be reloaded at runtime, sends those keys to the instance's sidecar.
    ///
    /// - Returns: false if the instance must be restarted, because the change needs a restart or the sidecar can't be reached.
    func tryLiveReload(of entry: InstanceSupervisor.SupervisedInstance, to spec: WorkloadSpec) -> Bool {
        guard case .running(let process, _) = entry.phase, var wanted = spec.decodedConfiguration,
            entry.spec.decodedConfiguration?.changedReloadableKeys(in: wanted).isEmpty != true
        else { return true }
        guard let running = instances.runningConfiguration(of: process) else { return false }
        // If the launcher itself has opened a published UDP port, it holds the port until it exits. Restart the instance, so that
        // the host's gateway (the sidecar that serves published ports) can take the port over.
        if !spec.published.isEmpty,
            running.publish.contains(where: { $0.port.protocol == .udp && $0.callee == nil })
        {
            return false
        }
        for key in ConfigurationKey.all where key.change != .live { key.copy(running, &wanted) }
        guard reloads[entry.slot] != nil || !running.changedReloadableKeys(in: wanted).isEmpty else {
            return true
        }
        cancelReload(for: entry.slot)
        guard let socket = instances.sendPostToSidecar("/reload", wanted.encoded(), to: process) else {
            return false
        }
        reloads[entry.slot] = PendingReload(
            process: process, socket: socket, token: poller.watch(socket, as: .reload(entry.slot)))
        return true
    }

    func cancelReload(for slot: Slot) {
        guard let reload = reloads.removeValue(forKey: slot) else { return }
        poller.removeToken(reload.token)
        close(reload.socket)
    }

    /// Reads a sidecar's response, and returns whether the instance has to be restarted.
    func readResponseAndCheckIfRestartNeeded(for slot: Slot, _ supervisor: InstanceSupervisor) -> Bool {
        guard let reload = reloads[slot] else { return false }
        let response = Socket.receive(from: reload.socket, atMost: 4_096)
        if response?.isEmpty == true { return false }
        cancelReload(for: slot)
        guard HTTPMessageHead(parsing: response ?? []).status != 200,
            case .running(reload.process, _)? = supervisor.kept[slot]?.phase
        else { return false }
        let answer = response?.split(separator: UInt8(ascii: "\n")).last ?? []
        log(
            "restarting \(slot): sidecar rejected the new config: "
                + "\(String(decoding: answer, as: UTF8.self))"
        )
        return true
    }
}
