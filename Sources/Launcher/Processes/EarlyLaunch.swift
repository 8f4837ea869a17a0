// The parts of a launch that exist before its plan is complete: the instance's directory, and the first sidecar.
//
// Theory of operation
//
//   launcher ── config ── directory ── clone (A) ── maps ── surveys, plans ── builder ── init ── …
//                                      └ mesh-sidecar: loads itself meanwhile, and then waits for its first message
//
//   Nothing else of a launch takes as long as the sidecar's start does. So it comes first, as soon as it is known for
//   whom the workload runs. It is executed in user namespace A, which is made with its process; the builder enters A
//   later. Where the plan fails after all, both are taken back.

import CLinuxShims
import Glibc
import SystemIO

final class EarlyLaunch {
    private(set) var directory: InstanceDirectory?
    private(set) var sidecar: FirstSidecar?

    func begin(
        in directory: InstanceDirectory, _ executable: String, _ identity: IdentityPlan, logs: Bool
    ) throws(LaunchFailure) {
        self.directory = directory
        sidecar = try FirstSidecar(executable, identity, log: logs ? directory.log : nil)
    }

    /// The launch has failed.
    func abandon() {
        sidecar?.end()
        directory?.remove()
    }
}

struct FirstSidecar {
    let processID: pid_t
    /// The launcher's end of its socket.
    let control: Int32
    /// User namespace A.
    let userNamespace: Int32

    /// - Parameter log: standard output and error; nil to keep the launcher's.
    init(_ executable: String, _ identity: IdentityPlan, log: Int32?) throws(LaunchFailure) {
        let (control, theirs) = try Packet.pair()
        let (gate, theirGate) = try Packet.pair()
        defer { close(gate) }
        let seed = SidecarSpawnPlan(executable: executable, control: theirs, log: log, launcher: getpid())
        let child = try checked(
            mesh_clone(UInt64(MESH_NEW_USER), SIGCHLD), "cannot create a user namespace",
            fix: FirstSidecar.fix)
        if child == 0 {
            close(gate)
            // An exec without maps would take the capabilities away.
            guard case .packet = Packet.receive(from: theirGate) else { _exit(ExitCode.ownFailure) }
            mesh_allow_processors_of(getppid())
            seed.become()
        }
        close(theirs)
        close(theirGate)
        do throws(LaunchFailure) {
            try identity.write(child)
            userNamespace = try checked(
                open("/proc/\(child)/ns/user", O_RDONLY | O_CLOEXEC), "cannot open the user namespace")
        } catch {
            FirstSidecar.end(child)
            throw error
        }
        processID = child
        self.control = control
        // In a virtual machine the scheduler wakes it on this processor, although another is idle.
        mesh_keep_off_own_processor(child)
        Packet.send([0], to: gate)
    }

    func end() { FirstSidecar.end(processID) }

    private static func end(_ process: pid_t) {
        kill(process, SIGKILL)
        ChildProcess.wait(for: process)
    }

    private static func fix(_ code: Int32) -> String {
        switch code {
        case ENOSPC, EUSERS: "raise the sysctl user.max_user_namespaces"
        case EPERM:
            "enable user namespaces: sysctl kernel.unprivileged_userns_clone=1 (Debian), "
                + "kernel.apparmor_restrict_unprivileged_userns=0 (Ubuntu); in a container, edit the seccomp "
                + "profile; run `mesh check` for details"
        case EAGAIN: ProcessLimits.fix(code)
        default: "run `mesh check` for details"
        }
    }
}
