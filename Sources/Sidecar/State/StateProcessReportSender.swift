// Sends reports from the state process to its sidecar.

import Glibc
import SystemIO
import Transport

/// Sends reports to the sidecar, blocking while the channel is full so that nothing accumulates or is lost. The sidecar blocks on
/// the state process only while closing it.
///
/// `@unchecked Sendable`: the channel's sending half is used only under `lock`, and its receiving half only by the state thread.
final class StateProcessReportSender: ScriptProcessStarter, @unchecked Sendable {
    let channel: ChildProcessChannel
    private let lock = ThreadLock()

    init(_ channel: ChildProcessChannel) { self.channel = channel }

    /// Queues a report, which is sent by the next `flush` at the latest.
    func enqueueReport(_ report: StateProcessReport) {
        lock.withLock {
            channel.enqueue(report.frame)
            if channel.unsentBytes >= StateEventLoop.readBytes { flushBlocking() }
        }
    }

    func flush() { lock.withLock(flushBlocking) }

    func send(_ report: StateProcessReport, descriptor: Int32 = -1) {
        lock.withLock {
            channel.enqueue(report.frame, descriptor: descriptor)
            flushBlocking()
        }
    }

    private func flushBlocking() { while !channel.flush() { _ = channel.wait(for: POLLOUT) } }

    func startScriptProcess(channel: CInt) throws(SystemError) {
        let copy = fcntl(channel, F_DUPFD_CLOEXEC, 0)
        guard copy >= 0 else { throw SystemError("cannot create a socket for the state store's Lua scripts") }
        send(.startScripts, descriptor: copy)
    }

    func killScriptProcess() { send(.endScripts) }
}
