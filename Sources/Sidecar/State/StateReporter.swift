// Sends reports from the state process to its sidecar.

import Glibc
import SystemIO
import Transport

/// Sends reports to the sidecar, blocking while the channel is full so that nothing accumulates or is lost. The sidecar never
/// blocks on the state process.
///
/// `@unchecked Sendable`: the channel's sending half is used only under `lock`, and its receiving half only by the state thread.
final class StateReporter: ScriptStarter, @unchecked Sendable {
    let channel: ChildChannel
    private let lock = ThreadLock()

    init(_ channel: ChildChannel) { self.channel = channel }

    /// Queues a report, which is sent by the next `flush` at the latest.
    func add(_ report: StateProcessReport) {
        lock.withLock {
            channel.add(report.frame)
            if channel.unsentBytes >= StateLoop.readBytes { drain() }
        }
    }

    func flush() { lock.withLock(drain) }

    func send(_ report: StateProcessReport, descriptor: Int32 = -1) {
        lock.withLock {
            channel.add(report.frame, descriptor: descriptor)
            drain()
        }
    }

    private func drain() { while !channel.flush() { _ = channel.wait(for: POLLOUT) } }

    func startScripts(channel: CInt) throws(SystemError) {
        let copy = fcntl(channel, F_DUPFD_CLOEXEC, 0)
        guard copy >= 0 else { throw SystemError("cannot create a socket for the state store's Lua scripts") }
        send(.startScripts, descriptor: copy)
    }

    func endScripts() { send(.endScripts) }
}
