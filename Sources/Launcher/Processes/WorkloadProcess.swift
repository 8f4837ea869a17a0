// The workload's process, up to the moment in which it becomes the program.

import CLinuxShims
import Glibc
import Primitives
import SystemIO
import Workloads

struct WorkloadProcess {
    @Boxed private(set) var plan: LaunchPlan
    let signals: InheritedSignals
    let channel: Int32
    /// Yields a byte when init has written B's maps.
    let mapped: Int32
    let start: Int32

    func run() -> Never {
        guard WorkloadProcess.awaitByte(mapped) else { _exit(ExitCode.ownFailure) }
        SecurityModule.leaveGrantingProfile()
        let transfer: FileTransfer? = plan.image?.transfer
        do throws(LaunchFailure) {
            if plan.identity.isKept {
                try checked(mesh_drop_capabilities(), "cannot drop capabilities")
                try checked(mesh_set_no_new_privileges(), "cannot set no_new_privs")
            }
            if transfer == nil {
                try enterWorkingDirectory()
                try plan.image?.rights.take(streams: [0, 1, 2] + plan.output)
            }
        } catch {
            Packet.send(InitReport.failed(error.description).encoded(), to: channel)
            _exit(ExitCode.ownFailure)
        }
        let arguments = CStrings(plan.command)
        let environment = CStrings(WorkloadProcess.own(plan.environment))
        Packet.send(InitReport.prepared.encoded(), to: channel)
        guard WorkloadProcess.awaitByte(start) else { _exit(ExitCode.ownFailure) }
        if let transfer {
            Descriptors.closeAll(but: [])
            transfer.run(rights: plan.image?.rights)
        }
        if !plan.configuration.programs.isEmpty { WorkloadProcess.holdPlace() }
        for (index, stream) in plan.output.enumerated() { dup2(stream, Int32(index) + 1) }
        Descriptors.closeAll(but: [channel] + plan.executable.descriptors + plan.handed)
        signals.restore()
        executable.execute(arguments, environment, granted: plan.digest)
        let code = errno
        Packet.send(InitReport.notExecuted(code: code).encoded(), to: channel)
        _exit(code == ENOENT ? ExitCode.notFound : ExitCode.notExecutable)
    }

    /// Looks for the executable here if the launcher couldn't see it in the image.
    private var executable: ExecutableImage {
        guard plan.image != nil, plan.executable.file == nil else { return plan.executable }
        let path = WorkloadEnvironment(plan.environment).value("PATH")
        guard case .found(let found) = Programs.search(plan.command[0], path: path) else {
            return plan.executable
        }
        return ExecutableImage.open(found)
    }

    /// In place of a program where there are several, which init starts: it holds the namespaces, every signal is
    /// blocked, and nobody inside can look into it.
    private static func holdPlace() -> Never {
        mesh_set_dumpable(0)
        let null = open("/dev/null", O_RDWR)
        for stream: Int32 in 0...2 { dup2(null, stream) }
        Descriptors.closeAll(but: [])
        mesh_release_start_memory()
        while true { pause() }
    }

    private static func awaitByte(_ pipe: Int32) -> Bool {
        var byte: UInt8 = 0
        var count: Int
        repeat { count = read(pipe, &byte, 1) } while count < 0 && errno == EINTR
        close(pipe)
        return count == 1
    }

    /// A working directory under a mask, or under the host's /proc, would be a way past it: the process still
    /// stands in what lies below. So it walks in again, by name.
    private func enterWorkingDirectory() throws(LaunchFailure) {
        guard let directory = plan.workingDirectory else { return }
        guard plan.image == nil else {
            try checked(
                chdir(directory.terminated), "cannot change to the directory \(directory) in the image"
            ) {
                _ in
                "set the key `folder` to another directory"
            }
            return
        }
        let name = directory.description
        let isHidden = plan.masks.hides(name) || MountSetup.replaced.contains { MaskPlan.holds($0, name) }
        guard chdir(directory.terminated) < 0, isHidden else { return }
        throw LaunchFailure(
            "the working directory \(directory) is hidden from the workload",
            fix: "start the workload from another directory")
    }

    /// A watchdog answers only to the process that it names, which this one becomes.
    private static func own(_ environment: [SystemText]) -> [SystemText] {
        environment.map {
            $0.bytes.starts(with: "WATCHDOG_PID=".utf8) ? SystemText("WATCHDOG_PID=\(getpid())") : $0
        }
    }
}
