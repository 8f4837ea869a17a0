// The steps that the workload's first process takes between the fork and the exec of the program.

import CLinuxShims
import Glibc
import Primitives
import SystemIO
import Workloads

struct WorkloadProcess {
    @Boxed private(set) var plan: LaunchPlan
    let signals: InheritedSignals
    let channel: Int32
    /// A pipe from the init process. Init sends one byte after it has written the ID maps of this process's user namespace.
    let mapped: Int32
    let start: Int32

    func run() -> Never {
        guard WorkloadProcess.readOneByteAndClose(pipe: mapped) else { _exit(ExitCode.ownFailure) }
        LinuxSecurityModule.dropUnconfinedModeAppArmorProfile()
        let transfer: FileTransfer? = plan.image?.transfer
        do throws(LaunchFailure) {
            if plan.identity.isKept {
                try checked(mesh_drop_capabilities(), "cannot drop capabilities")
                try checked(mesh_set_no_new_privileges(), "cannot set no_new_privs")
            }
            if transfer == nil {
                try enterWorkingDirectory()
                try plan.image?.rights.switchToImageUser(standardStreams: [0, 1, 2] + plan.output)
            }
        } catch {
            UnixSocketPacket.send(InitToLauncherMessage.failed(error.description).encoded(), to: channel)
            _exit(ExitCode.ownFailure)
        }
        let arguments = CStringArray(plan.command)
        let environment = CStringArray(WorkloadProcess.settingWatchdogPIDToSelf(in: plan.environment))
        UnixSocketPacket.send(InitToLauncherMessage.prepared.encoded(), to: channel)
        guard WorkloadProcess.readOneByteAndClose(pipe: start) else { _exit(ExitCode.ownFailure) }
        if let transfer {
            FileDescriptorCleanup.closeAll(but: [])
            transfer.runAndExit(imageCredentials: plan.image?.rights)
        }
        if !plan.configuration.programs.isEmpty { WorkloadProcess.sleepToHoldNamespaces() }
        for (index, stream) in plan.output.enumerated() { dup2(stream, Int32(index) + 1) }
        FileDescriptorCleanup.closeAll(but: [channel] + plan.executable.descriptors + plan.handed)
        signals.restore()
        executable.verifyAndExecute(
            arguments: arguments, environment: environment, certifiedDigests: plan.digest)
        let code = errno
        UnixSocketPacket.send(InitToLauncherMessage.notExecuted(code: code).encoded(), to: channel)
        _exit(code == ENOENT ? ExitCode.notFound : ExitCode.notExecutable)
    }

    /// The executable to run. If the launcher couldn't access the executable in the image, this process looks it up again from
    /// inside the workload.
    private var executable: PinnedExecutable {
        guard plan.image != nil, plan.executable.file == nil else { return plan.executable }
        let path = WorkloadEnvironment(plan.environment).value("PATH")
        guard case .found(let found) = ExecutableLocator.search(plan.command[0], path: path) else {
            return plan.executable
        }
        return PinnedExecutable.open(found)
    }

    /// Sleeps indefinitely as the first process of a multi-program workload. This process keeps the namespaces alive, blocks all
    /// signals, and can't be inspected by the workload.
    private static func sleepToHoldNamespaces() -> Never {
        mesh_set_dumpable(0)
        let null = open("/dev/null", O_RDWR)
        for stream: Int32 in 0...2 { dup2(null, stream) }
        FileDescriptorCleanup.closeAll(but: [])
        mesh_release_start_memory()
        while true { pause() }
    }

    private static func readOneByteAndClose(pipe: Int32) -> Bool {
        var byte: UInt8 = 0
        var count: Int
        repeat { count = read(pipe, &byte, 1) } while count < 0 && errno == EINTR
        close(pipe)
        return count == 1
    }

    /// Changes to the working directory again, by its path. The inherited working directory may lie in a path that is hidden from
    /// the workload, or in the host's /proc, and would otherwise still give access to those files.
    private func enterWorkingDirectory() throws(LaunchFailure) {
        guard let directory = plan.workingDirectory else { return }
        guard plan.image == nil else {
            try checked(
                chdir(directory.cString), "cannot change to the directory \(directory) in the image"
            ) {
                _ in
                "set the key `folder` to another directory"
            }
            return
        }
        let name = directory.description
        let isHidden =
            plan.masks.isPathMasked(name)
            || MountSetup.replaced.contains { PathMaskPlan.isPathWithin(directory: $0, path: name) }
        guard chdir(directory.cString) < 0, isHidden else { return }
        throw LaunchFailure(
            "the working directory \(directory) is hidden from the workload",
            fix: "start the workload from another directory")
    }

    /// Returns `environment` with any WATCHDOG_PID changed to this process's PID, because systemd's watchdog applies only to the
    /// process that the variable names.
    private static func settingWatchdogPIDToSelf(in environment: [OSString]) -> [OSString] {
        environment.map {
            $0.bytes.starts(with: "WATCHDOG_PID=".utf8) ? OSString("WATCHDOG_PID=\(getpid())") : $0
        }
    }
}
