import Glibc
import Workloads

/// The launcher's end of the FIFO through which it reports the program's exit to the runner (`ProgramExitNotice`).
struct ProgramExitNoticeWriter {
    let descriptor: Int32

    /// Opens the FIFO. Returns nil if opening fails, or if no runner passed a FIFO. Runners of earlier releases pass none.
    init?() {
        guard let path = MeshDirectorySetup.environmentVariable(ProgramExitNotice.variableName) else {
            return nil
        }
        // Open for reading too, so that the notice stays in the FIFO while no runner has it open.
        descriptor = open(path, O_RDWR | O_NONBLOCK | O_CLOEXEC | O_NOFOLLOW)
        guard descriptor >= 0 else { return nil }
    }

    func sendExitNotice(waitStatus: Int32) {
        let bytes: [UInt8] = ProgramExitNotice(waitStatus: waitStatus).encoded()
        _ = write(descriptor, bytes, bytes.count)
    }
}
