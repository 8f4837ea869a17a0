// The state's way to its sidecar.

import Glibc
import SystemIO
import Transport

/// Sending waits until the sidecar has made room, so nothing piles up here and nothing is lost. The sidecar never
/// waits for the state.
///
/// `@unchecked Sendable`: the channel's sending half is touched under `lock` only, and the other by the state's thread.
final class StateReporter: ScriptStarter, @unchecked Sendable {
    let channel: ChildChannel
    private let lock = ThreadLock()

    init(_ channel: ChildChannel) { self.channel = channel }

    /// Leaves with the next `flush` at the latest.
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
