// The `mesh-sidecar http` process, which parses requests and responses. It has no keys and can't open files or sockets. It
// inherits its channel to the sidecar, and the sidecar's standard error.

import CLinuxShims
import Glibc
import NIOCore
import NIOPosix
import Primitives
import SystemIO
import Transport
import Workloads

final class HTTPParsingProcess: HTTPChannelDelegate {
    private let events: SocketEventDispatcher
    private let idleMemory: IdleMemoryReleaser
    private var channel: HTTPProcessChannel!
    private var worker: HTTPWorker!
    private var isTickScheduled: Bool = false

    /// Serves until the sidecar closes the channel.
    static func run() -> Never {
        signal(SIGPIPE, SIG_IGN)
        // Ignore SIGTERM, because a service manager may signal all processes at once while the program's last responses must
        // still be delivered.
        signal(SIGTERM, SIG_IGN)
        mesh_set_parent_death_signal(0)
        mesh_tune_allocator()
        _ = mesh_close_range(UInt32(HTTPProcessConstants.channelDescriptor) + 1, .max)
        MultiThreadedEventLoopGroup.withCurrentThreadAsEventLoop { loop in
            do throws(SystemError) {
                let process = try HTTPParsingProcess(SocketEventDispatcher(eventLoop: loop))
                try enterSandbox()
                // Retain the object until the process exits.
                _ = Unmanaged.passRetained(process)
                process.worker.send(.started(version: HTTPProcessToSidecarMessage.version, process: getpid()))
                process.idleMemory.recordActivity()
            } catch {
                var output = ByteBuffer()
                HTTPProcessFrame.message(HTTPProcessToSidecarMessage.failed("\(error)").encoded).write(
                    to: &output)
                _ = output.withUnsafeReadableBytes {
                    write(HTTPProcessConstants.channelDescriptor, $0.baseAddress, $0.count)
                }
                _exit(125)
            }
        }
        _exit(0)
    }

    private init(_ events: SocketEventDispatcher) throws(SystemError) {
        self.events = events
        idleMemory = IdleMemoryReleaser(eventLoop: events.eventLoop)
        channel = try HTTPProcessChannel(
            HTTPProcessConstants.channelDescriptor, events: events, delegate: self)
        worker = HTTPWorker(channel, at: .current())
    }

    private static func enterSandbox() throws(SystemError) {
        var listener: Int32 = -1
        var step: UnsafePointer<CChar>?
        guard mesh_sandbox(64, nil, &listener, &step) == 0 else {
            throw SystemError("cannot \(step.map { String(cString: $0) } ?? "enter the sandbox")")
        }
        if let failure = Confinement.applyHTTPProcessSandbox().first { throw failure }
    }

    func receive(_ frame: HTTPProcessFrame) throws { try worker.receive(frame) }

    func didReceiveFrameBatch() {
        worker.runScheduledConnections(at: .current())
        schedulePeriodicMaintenance()
    }

    func channelEnded() { _exit(0) }

    private func schedulePeriodicMaintenance() {
        guard !isTickScheduled else { return }
        isTickScheduled = true
        events.schedule(after: .milliseconds(250)) { [self] in
            isTickScheduled = false
            channel.releaseUnusedBuffers()
            idleMemory.recordActivity()
            if worker.handleDeadlinesAndReportCounters(at: .current()) { schedulePeriodicMaintenance() }
        }
    }
}

extension Confinement {
    package static let httpCalls: [SystemCall] = SystemCalls.bareRuntime + SystemCalls.http

    package static func applyHTTPProcessSandbox() -> [SystemError] {
        confineProcess(keepingCapabilities: 0, allowing: httpCalls)
    }
}

extension SystemCalls {

    /// MSG_FASTOPEN, which is forbidden because a send with it could connect an inherited socket to another address.
    private static let fastOpen: Int32 = 0x2000_0000

    fileprivate static let http: [SystemCall] =
        [
            SystemCall("epoll_ctl", SYS_epoll_ctl, because: "the event loop"),
            SystemCall("epoll_pwait", SYS_epoll_pwait, because: "the event loop"),
            SystemCall("timerfd_settime", SYS_timerfd_settime, because: "the event loop"),
            SystemCall("read", SYS_read, because: "the event loop"),
            SystemCall("write", SYS_write, because: "the event loop"),
            SystemCall("writev", SYS_writev, because: "the text of a crash"),
            SystemCall("recvfrom", SYS_recvfrom, because: "the channel to the sidecar"),
            SystemCall(
                "sendto", SYS_sendto, .hasNoBits(3, fastOpen), only: "not MSG_FASTOPEN",
                because: "the channel to the sidecar"),
            SystemCall("close", SYS_close, because: "descriptors"),
        ] + oldHTTPCalls

    #if arch(x86_64)
        private static let oldHTTPCalls: [SystemCall] = [
            SystemCall("epoll_wait", SYS_epoll_wait, because: "the event loop")

        ]
    #else
        private static let oldHTTPCalls: [SystemCall] = []
    #endif
}
