// The parts of a launch that are started before its plan is complete: the instance directory and the first sidecar.
//
// Theory of operation
//
//   launcher ── config ── directory ── clone (A) ── ID maps ── planning ── builder ── init ── …
//                                      └ mesh-sidecar: loads meanwhile, then waits for its first message
//
//   Starting the sidecar is the slowest part of a launch, so it happens as soon as the workload's user is known. The sidecar is
//   normally cloned into a new user namespace, A, which the builder enters later. If planning fails, the sidecar is killed and
//   the directory removed.

import CLinuxShims
import Glibc
import SystemIO

final class EarlySidecarAndDirectory {
    private(set) var directory: InstanceDirectory?
    private(set) var sidecar: EarlySpawnedSidecar?
    /// The connection to the server of the workload's volumes, if it has one. Must be set before the sidecar starts.
    var volumeServer: VolumeServerConnection?

    /// Starts the first sidecar. `identity` is the ID mapping of its user namespace, or nil to run it without one.
    func startSidecar(
        in directory: InstanceDirectory, _ executable: String, _ identity: IDMappingPlan?,
        logsToFile logs: Bool
    ) throws(LaunchFailure) {
        self.directory = directory
        sidecar = try EarlySpawnedSidecar(
            executable, identity, inside: volumeServer?.userNamespace, log: logs ? directory.log : nil)
    }

    /// Kills the sidecar and removes the directory after a failed launch.
    func cleanUpAfterFailure() {
        sidecar?.terminate()
        directory?.remove()
    }
}

struct EarlySpawnedSidecar {
    let processID: pid_t
    /// The launcher's end of the control socket.
    let control: Int32
    /// The file descriptor of the sidecar's user namespace, or -1 if the launch creates no namespaces.
    let userNamespace: Int32

    /// Spawns the sidecar. `log` receives its stdout and stderr; if nil, both go to the launcher's stderr.
    ///
    /// - Parameter parent: the parent of the sidecar's user namespace, if that isn't the launcher's user namespace.
    init(_ executable: String, _ identity: IDMappingPlan?, inside parent: Int32?, log: Int32?)
        throws(LaunchFailure)
    {
        let (control, childControl) = try UnixSocketPacket.makeSocketPair()
        self.control = control
        let spawnPlan = SidecarSpawnPlan(
            executable: executable, control: childControl, log: log, launcher: getpid())
        guard let identity, parent == nil else {
            userNamespace =
                if let identity, let parent { try UserNamespace.create(identity, inside: parent) } else { -1 }
            processID = try spawnPlan.start(in: userNamespace)
            close(childControl)
            return
        }
        let (gate, childGate) = try UnixSocketPacket.makeSocketPair()
        defer { close(gate) }
        let child = try checked(
            mesh_clone(UInt64(MESH_NEW_USER), SIGCHLD), "cannot create a user namespace",
            fix: EarlySpawnedSidecar.userNamespaceAdvice)
        if child == 0 {
            close(gate)
            // Wait until the parent has written this process's UID and GID maps. An exec without the maps would drop all capabilities.
            guard case .packet = UnixSocketPacket.receive(from: childGate) else { _exit(ExitCode.ownFailure) }
            mesh_allow_processors_of(getppid())
            spawnPlan.execSidecar()
        }
        close(childControl)
        close(childGate)
        do throws(LaunchFailure) {
            try identity.writeOuterNamespaceIDMaps(for: child)
            userNamespace = try checked(
                open("/proc/\(child)/ns/user", O_RDONLY | O_CLOEXEC), "cannot open the user namespace")
        } catch {
            EarlySpawnedSidecar.terminate(child)
            throw error
        }
        processID = child
        // Move the child to another CPU. In a virtual machine, the scheduler would otherwise wake the child on this process's
        // CPU, even if another CPU is idle.
        mesh_keep_off_own_processor(child)
        UnixSocketPacket.send([0], to: gate)
    }

    func terminate() { EarlySpawnedSidecar.terminate(processID) }

    private static func terminate(_ process: pid_t) {
        kill(process, SIGKILL)
        ChildProcess.wait(for: process)
    }

    private static func userNamespaceAdvice(_ code: Int32) -> String {
        switch code {
        case ENOSPC, EUSERS:
            "raise the sysctl user.max_user_namespaces" + HostPlatform.current.besideModeSuggestion
        case EPERM where HostPlatform.current == .container, ENOSYS: HostPlatform.adviceForSeccomp
        case EPERM:
            "enable user namespaces: sysctl kernel.unprivileged_userns_clone=1 (Debian), "
                + "kernel.apparmor_restrict_unprivileged_userns=0 (Ubuntu); "
                + "run `mesh check` for details"
        case EAGAIN: ProcessLimitAdvice.advice(forErrno: code)
        default: "run `mesh check` for details"
        }
    }
}
