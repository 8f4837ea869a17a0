import HostSupport
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

/// Waits for changes of the runner's state, by keeping one `RunnerRequest.watch` request pending on a connection to the runner.
package final class RunnerStateWatcher {
    /// The connection; nil if the runner is of an earlier release, has too many watchers, or has exited.
    private var connection: FrameConnection?

    package var isOpen: Bool { connection != nil }

    /// A descriptor that becomes readable when `waitForChange` would return; -1 if the watch isn't open.
    package var descriptor: Int32 { connection?.descriptor ?? -1 }

    package init(_ paths: MeshPaths) {
        connection = try? FrameConnection(
            paths.runnerSocket, of: "runner", frameBytesMaximum: Limits.runnerFrameBytesMaximum)
        connection?.send(RunnerRequest.watch(after: 0).encoded())
    }

    /// Waits for a change of the runner's state, and returns false on timeout. Returns true immediately if the runner can't be
    /// watched, which turns a waiting loop into polling.
    @discardableResult
    package func waitForChange(milliseconds: Int) -> Bool {
        if connection?.awaitInput(milliseconds: max(0, milliseconds)) == false { return false }
        if case .frame(let bytes)? = connection?.receive(within: 30),
            case .revision(let revision)? = try? RunnerResponse(canonical: bytes)
        {
            connection?.send(RunnerRequest.watch(after: revision).encoded())
        } else {
            connection = nil
        }
        return true
    }
}
