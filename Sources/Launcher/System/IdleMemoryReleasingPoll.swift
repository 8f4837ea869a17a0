import CLinuxShims
import SystemIO

/// The poll call of the launcher's and init's event loops, which releases memory while idle.
enum IdleMemoryReleasingPoll {
    private static let quietMilliseconds: Int = 2_000

    /// Waits for `sources`. If a long wait stays idle for two seconds, the process releases memory that it needed only while working.
    static func wait(for sources: inout [Poll.Source], milliseconds: Int32) {
        var rest = Int(milliseconds)
        if rest < 0 || rest > 5 * quietMilliseconds {
            guard Poll.wait(for: &sources, milliseconds: quietMilliseconds) == .timedOut else { return }
            if rest > 0 { rest -= quietMilliseconds }
            mesh_release_start_memory()
        }
        Poll.wait(for: &sources, milliseconds: rest)
    }
}
