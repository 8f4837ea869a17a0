import CLinuxShims
import Glibc

/// The wait of the launcher and of init.
enum IdlePoll {
    private static let quietMilliseconds: Int32 = 2_000

    /// poll(2). Once a long wait has been quiet for a while, the process gives back the memory that only its work needed.
    static func wait(for sources: inout [pollfd], milliseconds: Int32) {
        var rest = milliseconds
        if rest < 0 || rest > 5 * quietMilliseconds {
            guard poll(&sources, nfds_t(sources.count), quietMilliseconds) == 0 else { return }
            if rest > 0 { rest -= quietMilliseconds }
            mesh_release_start_memory()
        }
        poll(&sources, nfds_t(sources.count), rest)
    }
}
