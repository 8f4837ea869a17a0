// Pauses the programs that write to a set of volumes, for less than one second or their configured `pause:`.
//
// Theory of operation
//
//   A child process attaches to each of their threads like a debugger, and does nothing else. The kernel resumes the threads
//   when that child exits for any reason, so a crash of mesh can't leave a database frozen. The programs receive no signal,
//   and their sidecars continue to run, so callers merely wait. This needs neither root nor a control group, because a user
//   may trace the processes in the user namespaces that they created.

import CLinuxShims
import Glibc
import HostSupport
import Primitives
import SystemIO
import Workloads

struct VolumeWriterPause {
    /// Returns the usable time of a pause limited to `seconds`, which reserves 100 ms for the programs to resume.
    static func usablePauseMilliseconds(limitSeconds seconds: Int) -> Int { seconds * 1_000 - 100 }

    /// The kernel functions in which the parent of a `vfork` waits, depending on the kernel's version and build.
    private static let vforkFunctions: Set<String> = ["kernel_clone", "_do_fork", "wait_for_vfork_done"]

    /// The time at which the pause must end, on the clock of `MonotonicTime.millisecondsExcludingSuspend`.
    let deadline: Int
    /// The files that the tracing child locks during the pause; see `VolumeWriterProcesses.pauseMarkerFiles`.
    private let marks: [String]
    private let holder: pid_t?
    private let stream: FramedStream

    /// Pauses the programs. Returns nil if a thread didn't stop in time.
    init?(_ writers: VolumeWriterProcesses, seconds: Int, _ paths: MeshPaths) throws {
        guard FileStatus("/proc/self/task/\(getpid())/children") != nil else {
            throw CommandError(
                "cannot pause the service for a snapshot: this kernel doesn't list child processes",
                fix: "use a kernel with CONFIG_PROC_CHILDREN"
            )
        }
        let (own, other) = try FramedStream.pair()
        (stream, deadline) = (
            own,
            MonotonicTime.millisecondsExcludingSuspend()
                + VolumeWriterPause.usablePauseMilliseconds(limitSeconds: seconds)
        )
        marks = writers.pauseMarkerFiles(seconds: seconds, paths)
        holder = VolumeWorkerSpawner.start(nil) { [deadline, marks] in
            _ = VolumeWriterProcesses.lock(pauseMarkerFiles: marks)
            close(own.descriptor)
            return VolumeWriterPause.keepThreadsStopped(writers, until: deadline, other)
        }
        close(other.descriptor)
        let refusal = try? own.receive(atMost: 256)
        guard refusal != [] else { return }
        _ = resumeAndConfirmPauseHeld()
        guard let refusal else { return nil }
        throw CommandError(
            "cannot pause the service's processes: \(String(decoding: refusal, as: UTF8.self))",
            fix: "detach any debugger, and set the sysctl kernel.yama.ptrace_scope below 3")
    }

    /// Resumes the programs, and returns whether they stayed paused until now.
    func resumeAndConfirmPauseHeld() -> Bool {
        shutdown(stream.descriptor, Int32(SHUT_RDWR))
        close(stream.descriptor)
        defer { for mark in marks { unlink(mark) } }
        return holder.map { ChildProcess.wait(for: $0, statusIfNoChild: -1) } == 0
    }

    /// Runs in the child process. Stops all the writers' threads until `stream` closes or `deadline` passes, and returns the exit code.
    private static func keepThreadsStopped(
        _ writers: VolumeWriterProcesses, until deadline: Int, _ stream: FramedStream
    )
        -> Int32
    {
        // Start a new session, so that Ctrl-Z can't suspend this process and leave the programs paused.
        setsid()
        var held: Set<pid_t> = []
        var refusals = 0
        while true {
            let fresh = writers.programProcessIDs().flatMap(VolumeWriterProcesses.threads).filter {
                !held.contains($0) && !hasExited($0)
            }
            guard !fresh.isEmpty else { break }
            for thread in fresh {
                if mesh_hold_thread(thread) == 0 {
                    held.insert(thread)
                } else if case let code = errno, code != ESRCH, !hasExited(thread) {
                    // Tolerate a few failures, because attaching to a thread fails briefly during an exec.
                    refusals += 1
                    guard refusals > 20 else { continue }
                    try? stream.send(Array(errorText(code).utf8))
                    return 1
                }
            }
            // Poll until each thread has finished its system call and stopped. Using wait(2) instead could swallow a signal.
            for thread in fresh where held.contains(thread) {
                while !isStopped(thread), !hasExited(thread),
                    MonotonicTime.millisecondsExcludingSuspend() < deadline
                {
                    usleep(200)
                }
            }
            guard MonotonicTime.millisecondsExcludingSuspend() < deadline else { return 1 }
        }
        try? stream.send([])
        let left = max(0, deadline - MonotonicTime.millisecondsExcludingSuspend())
        return Poll.wait(for: .input(stream.descriptor), milliseconds: left) == .ready ? 0 : 1
    }

    /// Returns whether `thread` is stopped, or is waiting in `vfork`. A thread in `vfork` can't stop until its child calls exec,
    /// and the child is paused too. The thread writes nothing meanwhile, and stops as soon as `vfork` returns.
    static func isStopped(_ thread: pid_t) -> Bool {
        switch VolumeWriterProcesses.stateLetter(ofThread: thread) {
        case "t": true
        case "D": vforkFunctions.contains(FileBytes.readText("/proc/\(thread)/wchan") ?? "")
        default: false
        }
    }

    private static func hasExited(_ thread: pid_t) -> Bool {
        VolumeWriterProcesses.stateLetter(ofThread: thread).map { "ZX".contains($0) } ?? true
    }
}
