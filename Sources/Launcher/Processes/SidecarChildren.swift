// The processes that the launcher has started for its sidecar. They end with that sidecar.

import Glibc
import Workloads

struct SidecarChildren {
    enum Kind { case stack, scripts, state, http }

    /// The children that haven't been reaped.
    private var processes: [(id: pid_t, kind: Kind)] = []
    private var hasReportedLibrary = false

    /// Starts a child, replacing those of its kind. Where that fails its channel ends, and the sidecar asks again.
    mutating func start(_ kind: Kind, _ seed: SidecarChildSpawnPlan, in userNamespace: Int32) {
        end(kind)
        if let process = try? seed.start(in: userNamespace) { processes.append((process, kind)) }
    }

    /// - Parameter kind: nil for all.
    func end(_ kind: Kind?) {
        for process in processes where kind ?? process.kind == process.kind { kill(process.id, SIGKILL) }
    }

    func has(_ kind: Kind) -> Bool { processes.contains { $0.kind == kind } }

    /// - Returns: false where the process is none of these.
    mutating func reaped(_ process: pid_t, status: WaitStatus? = nil) -> Bool {
        guard let index = processes.firstIndex(where: { $0.id == process }) else { return false }
        let kind = processes.remove(at: index).kind
        if kind == .stack, status == .exited(code: StackLaunch.missingLibraryCode), !hasReportedLibrary {
            hasReportedLibrary = true
            StandardStreams.printError(
                "cannot load \(StackLaunch.library), which egress and the slirp datapath require; "
                    + "as root: apt install libslirp0")
        }
        return true
    }
}
