import Glibc
import Workloads

/// The launcher's end of the FIFO for an `ExitNotice`.
struct ExitNoticeWriter {
    let descriptor: Int32

    /// Nil for a launch that no runner manages, and under a runner of an earlier release.
    init?() {
        guard let path = Directories.environment(ExitNotice.variableName) else { return nil }
        // Opened for reading too, so that the notice waits in the FIFO while no runner is there.
        descriptor = open(path, O_RDWR | O_NONBLOCK | O_CLOEXEC | O_NOFOLLOW)
        guard descriptor >= 0 else { return nil }
    }

    func send(waitStatus: Int32) {
        let bytes: [UInt8] = ExitNotice(waitStatus: waitStatus).encoded()
        _ = write(descriptor, bytes, bytes.count)
    }
}
