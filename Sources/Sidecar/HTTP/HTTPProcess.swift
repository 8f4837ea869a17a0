// The process `mesh-sidecar http`, which parses callers' requests. It has no keys and no files, and can't open a connection.

import CLinuxShims
import Glibc
import NIOPosix
import SystemIO
import Transport
import Workloads

enum HTTPProcess {
    /// Serves until the sidecar closes the channel.
    static func run() -> Never {
        signal(SIGPIPE, SIG_IGN)
        // A service manager may signal all processes at once, and the program's last responses must still be delivered.
        signal(SIGTERM, SIG_IGN)
        mesh_set_parent_death_signal(0)
        mesh_tune_allocator()
        _ = mesh_close_range(UInt32(HTTPLaunch.channelDescriptor) + 1, .max)
        let descriptors: Int = Sidecar.raiseDescriptorLimit()
        let frames = ChildChannel(descriptor: HTTPLaunch.channelDescriptor)
        MultiThreadedEventLoopGroup.withCurrentThreadAsEventLoop { loop in
            do throws(SystemError) {
                let worker = try HTTPWorker(
                    frames, events: SocketEvents(eventLoop: loop), descriptorsMaximum: descriptors)
                try confine(descriptors: descriptors)
                worker.start()
            } catch {
                frames.add(HTTPReport.failed("\(error)").frame)
                _ = frames.flush()
                _exit(125)
            }
        }
        _exit(0)
    }

    private static func confine(descriptors: Int) throws(SystemError) {
        var listener: Int32 = -1
        var step: UnsafePointer<CChar>?
        guard mesh_sandbox(UInt32(descriptors), nil, &listener, &step) == 0 else {
            throw SystemError("cannot \(step.map { String(cString: $0) } ?? "enter the sandbox")")
        }
        if let failure = Confinement.enterAsHTTP().first { throw failure }
    }
}

extension Confinement {
    package static let httpCalls: [SystemCall] = SystemCalls.bareRuntime + SystemCalls.http

    package static func enterAsHTTP() -> [SystemError] { enter(keeping: 0, httpCalls) }
}

extension SystemCalls {
    /// With MSG_FASTOPEN, sending would connect a used socket to another address.
    private static let fastOpen: Int32 = 0x2000_0000

    fileprivate static let http: [SystemCall] =
        [
            SystemCall("epoll_ctl", SYS_epoll_ctl, because: "the event loop"),
            SystemCall("epoll_pwait", SYS_epoll_pwait, because: "the event loop"),
            SystemCall("timerfd_settime", SYS_timerfd_settime, because: "the event loop"),
            SystemCall("read", SYS_read, because: "the event loop"),
            SystemCall("write", SYS_write, because: "the event loop"),
            SystemCall("writev", SYS_writev, because: "the text of a crash"),
            SystemCall("ppoll", SYS_ppoll, because: "detecting resets"),
            SystemCall("recvfrom", SYS_recvfrom, because: "sockets"),
            SystemCall(
                "sendto", SYS_sendto, .lacks(3, fastOpen), only: "not MSG_FASTOPEN", because: "sockets"),
            SystemCall("recvmsg", SYS_recvmsg, because: "the channel to the sidecar"),
            SystemCall(
                "sendmsg", SYS_sendmsg, .lacks(2, fastOpen), only: "not MSG_FASTOPEN",
                because: "the channel to the sidecar"),
            SystemCall("shutdown", SYS_shutdown, because: "half-close"),
            SystemCall("close", SYS_close, because: "descriptors"),
            SystemCall(
                "setsockopt", SYS_setsockopt, .is(1, SOL_SOCKET), .is(2, SO_LINGER), only: "SO_LINGER",
                because: "resets"),
            SystemCall(
                "ioctl", SYS_ioctl, .is(1, 0x541B), only: "FIONREAD", because: "the bytes before a reset"),
            SystemCall(
                "ioctl", SYS_ioctl, .is(1, 0x5411), only: "SIOCOUTQ",
                because: "draining queued bytes before a reset"),
            SystemCall(
                "ioctl", SYS_ioctl, .is(1, 0x894B), only: "SIOCOUTQNSD",
                because: "the sidecar waits for its program's last bytes"),
        ] + oldHTTPCalls

    #if arch(x86_64)
        private static let oldHTTPCalls: [SystemCall] = [
            SystemCall("epoll_wait", SYS_epoll_wait, because: "the event loop"),
            SystemCall("poll", SYS_poll, because: "detecting resets"),
        ]
    #else
        private static let oldHTTPCalls: [SystemCall] = []
    #endif
}
