// Keeps the state store responsive while a long script blocks its thread. The handler notifies the replicas that follow this one,
// and replies BUSY to waiting clients.
//
// The script runs inside a call to the local replica, so nothing here may access that replica. The handler removes a client's
// request from the socket only if it replies BUSY to that request. All other requests stay in their sockets until the script
// finishes.

import Glibc
import Primitives
import ReplicatedState
import SystemIO
import Transport

final class BusyScriptHandler {
    private static let noticeDelay = MonotonicTime.Duration.milliseconds(20)
    private static let noticeInterval = MonotonicTime.Duration.milliseconds(250)
    private static let lookInterval = MonotonicTime.Duration.milliseconds(20)
    private static let reply: [UInt8] = Array("-\(ClientsWaitingForScript.refusal)\r\n".utf8)

    private let loop: StateEventLoop
    private let reporter: StateProcessReportSender
    private let pulse: StateThreadKeepalive?
    /// When the first script of the current event loop iteration started.
    private var since: MonotonicTime?
    private var noticedAt: MonotonicTime?
    private var nextLook = MonotonicTime(nanoseconds: 0)
    /// The sidecar's requests that were read while a script was running, in order.
    private(set) var postponed: ArraySlice<StateProcessRequest> = []

    init(loop: StateEventLoop, reporter: StateProcessReportSender, pulse: StateThreadKeepalive?) {
        self.loop = loop
        self.reporter = reporter
        self.pulse = pulse
    }

    /// Notifies followers and refuses waiting clients as needed. Called repeatedly while a script runs.
    func pollDuringScript(waitingClients clients: ClientsWaitingForScript, at now: MonotonicTime) {
        let duration: MonotonicTime.Duration = now - (since ?? now)
        since = since ?? now
        guard duration >= BusyScriptHandler.noticeDelay, now >= nextLook else { return }
        nextLook = now + BusyScriptHandler.lookInterval
        if noticedAt.map({ now - $0 >= BusyScriptHandler.noticeInterval }) ?? true {
            noticedAt = now
            sendScriptBusyNotices(runningFor: duration)
        }
        guard duration >= Limits.scriptBusyDuration else { return }
        readSidecarRequests()
        var sockets: [Poll.Source] = loop.acceptPendingAndListIdleSockets(isIdle: clients.isClientIdle).map(
            Poll.Source.input)
        Poll.wait(for: &sockets, milliseconds: 0)
        for socket in sockets where socket.isReady { replyBusy(socket.descriptor) }
    }

    func handleLoopIterationEnd() {
        since = nil
        guard noticedAt != nil else { return }
        noticedAt = nil
        sendScriptBusyNotices(runningFor: nil)
    }

    func dequeuePostponedSidecarRequest() -> StateProcessRequest? {
        // Reset the empty slice, because it would otherwise retain all of its former elements.
        defer { if postponed.isEmpty { postponed = [] } }
        return postponed.popFirst()
    }

    private func sendScriptBusyNotices(runningFor duration: MonotonicTime.Duration?) {
        for (replica, message) in pulse?.busyNoticesForRunningScript(duration: duration) ?? [] {
            reporter.send(.send(message, to: replica))
        }
    }

    /// Reads the sidecar's requests, and handles the ones that pass a client connection or a listening socket. With the `slirp`
    /// network stack, new clients arrive through such requests. Other requests are postponed.
    private func readSidecarRequests() {
        _ = reporter.channel.readAvailable()
        while let frame = try? reporter.channel.nextFrame() {
            switch try? StateProcessRequest(frame) {
            case .adopt(let address)?:
                if let socket = reporter.channel.takeDescriptor() {
                    loop.deferAddingConnection(socket, from: address)
                }
            case .listen?: if let socket = reporter.channel.takeDescriptor() { loop.listen(socket) }
            case let request?: postponed.append(request)
            // Shut down on a malformed request, because the state store can't continue after losing a message.
            case nil: postponed.append(.close)
            }
        }
    }

    private func replyBusy(_ socket: Int32) {
        guard Poll.pendingEvents(of: .output(socket)) == POLLOUT else { return }
        var input = [UInt8](repeating: 0, count: StateEventLoop.readBytes)
        let count: Int = recv(socket, &input, input.count, Int32(MSG_PEEK))
        let (requests, bytes) = input.prefix(max(0, count)).withUnsafeBytes(
            ClientsWaitingForScript.measureRequestsToRejectAsBusy)
        guard requests > 0 else { return }
        let replies = [UInt8](repeatElement(BusyScriptHandler.reply, count: requests).joined())
        guard recv(socket, &input, bytes, 0) == bytes,
            send(socket, replies, replies.count, Int32(MSG_NOSIGNAL)) == replies.count
        else {
            // Close the connection, because later replies would be matched to the wrong requests.
            shutdown(socket, Int32(SHUT_RDWR))
            return
        }
    }
}
