import CLinuxShims
import SystemIO

/// The wait of the launcher and of init.
enum IdlePoll {
    private static let quietMilliseconds: Int = 2_000

    /// Once a long wait has been quiet for a while, the process gives back the memory that only its work needed.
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
