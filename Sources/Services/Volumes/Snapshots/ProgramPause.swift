// Stops the programs that write to some volumes, for less than a second or than their `pause:`.
//
// Theory of operation
//
//   A child process attaches to each of their threads as a debugger would, and does nothing else. The kernel lets them go on
//   when that child ends, however it ends: no crash of mesh leaves a database frozen. The programs get no signal, and their
//   sidecars run on, so callers only wait. This needs neither root nor a control group, since a user may trace the
//   processes of the user namespaces that they have made.

import CLinuxShims
import Glibc
import HostSupport
import Primitives
import SystemIO
import Workloads

struct ProgramPause {
    /// Leaves a tenth of a second for the programs to go on.
    static func milliseconds(within seconds: Int) -> Int { seconds * 1_000 - 100 }

    /// The kernel functions in which the parent of a `vfork` waits, depending on the kernel's version and build.
    private static let vforkFunctions: Set<String> = ["kernel_clone", "_do_fork", "wait_for_vfork_done"]

    /// By `MonotonicTime.awakeMilliseconds`.
    let deadline: Int
    /// The holder locks these files, so that the runner lets the health checks rest.
    private let marks: [String]
    private let holder: pid_t?
    private let stream: FramedStream

    /// Nil where some thread didn't stop in time.
    init?(_ writers: VolumeWriters, seconds: Int, _ paths: MeshPaths) throws {
        guard FileStatus("/proc/self/task/\(getpid())/children") != nil else {
            throw CommandError(
                "cannot pause the service for a snapshot: this kernel doesn't list child processes",
                fix: "use a kernel with CONFIG_PROC_CHILDREN"
            )
        }
        let (own, other) = try FramedStream.pair()
        (stream, deadline) = (
            own, MonotonicTime.awakeMilliseconds() + ProgramPause.milliseconds(within: seconds)
        )
        marks = seconds > 1 ? writers.launches.map(paths.pauseMark) : []
        holder = WorkerProcess.start(nil) { [deadline, marks] in
            for mark in marks { flock(open(mark, O_RDONLY | O_CREAT, 0o600), LOCK_EX) }
            close(own.descriptor)
            return ProgramPause.hold(writers, until: deadline, other)
        }
        close(other.descriptor)
        let refusal = try? own.receive(atMost: 256)
        guard refusal != [] else { return }
        _ = end()
        guard let refusal else { return nil }
        throw CommandError(
            "cannot pause the service's processes: \(String(decoding: refusal, as: UTF8.self))",
            fix: "detach any debugger, and set the sysctl kernel.yama.ptrace_scope below 3")
    }

    /// - Returns: whether the programs have stayed paused until now.
    func end() -> Bool {
        shutdown(stream.descriptor, Int32(SHUT_RDWR))
        close(stream.descriptor)
        defer { for mark in marks { unlink(mark) } }
        return holder.map { ChildProcess.wait(for: $0, unknown: -1) } == 0
    }

    /// - Returns: the holder's exit code.
    private static func hold(_ writers: VolumeWriters, until deadline: Int, _ stream: FramedStream) -> Int32 {
        // Ctrl-Z must not stop this process, and the programs with it.
        setsid()
        var held: Set<pid_t> = []
        var refusals = 0
        while true {
            let fresh = writers.processes().flatMap(VolumeWriters.threads).filter {
                !held.contains($0) && !isOver($0)
            }
            guard !fresh.isEmpty else { break }
            for thread in fresh {
                if mesh_hold_thread(thread) == 0 {
                    held.insert(thread)
                } else if case let code = errno, code != ESRCH, !isOver(thread) {
                    // A thread in the middle of an exec refuses for a moment.
                    refusals += 1
                    guard refusals > 20 else { continue }
                    try? stream.send(Array(errorText(code).utf8))
                    return 1
                }
            }
            // A thread finishes its system call first. No stop is waited for by wait(2), which would swallow a signal.
            for thread in fresh where held.contains(thread) {
                while !isStopped(thread), !isOver(thread), MonotonicTime.awakeMilliseconds() < deadline {
                    usleep(200)
                }
            }
            guard MonotonicTime.awakeMilliseconds() < deadline else { return 1 }
        }
        try? stream.send([])
        let left = max(0, deadline - MonotonicTime.awakeMilliseconds())
        return Poll.wait(for: .input(stream.descriptor), milliseconds: left) == .ready ? 0 : 1
    }

    /// A thread in `vfork` can't stop before its child has executed a program, and that child is paused too. Such a thread writes
    /// nothing, and stops as soon as the call returns.
    static func isStopped(_ thread: pid_t) -> Bool {
        switch VolumeWriters.state(of: thread) {
        case "t": true
        case "D": vforkFunctions.contains(FileBytes.text("/proc/\(thread)/wchan") ?? "")
        default: false
        }
    }

    private static func isOver(_ thread: pid_t) -> Bool {
        VolumeWriters.state(of: thread).map { "ZX".contains($0) } ?? true
    }
}
