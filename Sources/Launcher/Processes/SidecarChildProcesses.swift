// The child processes that the launcher has started on behalf of its sidecar. They are killed when that sidecar exits.

import Glibc
import Workloads

struct SidecarChildProcesses {
    enum Kind { case stack, scripts, state, http }

    /// The children that haven't been reaped.
    private var processes: [(id: pid_t, kind: Kind)] = []
    private var hasReportedLibrary = false

    /// Starts a child process, after killing any existing child of the same kind. If the start fails, the sidecar sees its
    /// channel to the child close, and may ask for the child again.
    mutating func start(_ kind: Kind, _ seed: SidecarChildSpawnPlan, in userNamespace: Int32) {
        killAll(kind)
        if let process = try? seed.start(in: userNamespace) { processes.append((process, kind)) }
    }

    /// Kills the children of the given kind, or all children if `kind` is nil.
    func killAll(_ kind: Kind?) {
        for process in processes where kind ?? process.kind == process.kind { kill(process.id, SIGKILL) }
    }

    func isRunning(_ kind: Kind) -> Bool { processes.contains { $0.kind == kind } }

    /// Handles the exit of `process`, and returns whether it was one of these children.
    mutating func handleChildExit(_ process: pid_t, status: WaitStatus? = nil) -> Bool {
        guard let index = processes.firstIndex(where: { $0.id == process }) else { return false }
        let kind = processes.remove(at: index).kind
        if kind == .stack, status == .exited(code: StackProcessConstants.missingLibraryCode),
            !hasReportedLibrary
        {
            hasReportedLibrary = true
            StandardStreams.printError(
                "cannot load \(StackProcessConstants.library), which egress and the slirp datapath require; "
                    + "as root: apt install libslirp0")
        }
        return true
    }
}
