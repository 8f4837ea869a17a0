// The state's thread while a long script keeps it: followers are told, and waiting clients are answered BUSY.
//
// The script runs inside a call of the replica, so nothing here may touch that. A request is taken from its socket only if it is
// refused. All else stays there until the script has ended.

import Glibc
import Primitives
import ReplicatedState
import SystemIO
import Transport

final class ScriptWait {
    private static let noticeDelay = MonotonicTime.Duration.milliseconds(20)
    private static let noticeInterval = MonotonicTime.Duration.milliseconds(250)
    private static let lookInterval = MonotonicTime.Duration.milliseconds(20)
    private static let reply: [UInt8] = Array("-\(WaitingClients.refusal)\r\n".utf8)

    private let loop: StateLoop
    private let reporter: StateReporter
    private let pulse: StateKeepalive?
    /// When the turn's first script began.
    private var since: MonotonicTime?
    private var noticedAt: MonotonicTime?
    private var nextLook = MonotonicTime(nanoseconds: 0)
    /// The sidecar's requests that were read meanwhile, in their order.
    private(set) var postponed: ArraySlice<StateRequest> = []

    init(loop: StateLoop, reporter: StateReporter, pulse: StateKeepalive?) {
        self.loop = loop
        self.reporter = reporter
        self.pulse = pulse
    }

    /// Called again and again while a script runs.
    func scriptRuns(beside clients: WaitingClients, at now: MonotonicTime) {
        let duration: MonotonicTime.Duration = now - (since ?? now)
        since = since ?? now
        guard duration >= ScriptWait.noticeDelay, now >= nextLook else { return }
        nextLook = now + ScriptWait.lookInterval
        if noticedAt.map({ now - $0 >= ScriptWait.noticeInterval }) ?? true {
            noticedAt = now
            tellFollowers(duration)
        }
        guard duration >= Limits.scriptBusyDuration else { return }
        readSidecar()
        var sockets: [Poll.Source] = loop.quietSockets(clients.isQuiet).map(Poll.Source.input)
        Poll.wait(for: &sockets, milliseconds: 0)
        for socket in sockets where socket.isReady { refuse(socket.descriptor) }
    }

    func turnEnded() {
        since = nil
        guard noticedAt != nil else { return }
        noticedAt = nil
        tellFollowers(nil)
    }

    func takePostponed() -> StateRequest? {
        // A slice keeps all its former elements.
        defer { if postponed.isEmpty { postponed = [] } }
        return postponed.popFirst()
    }

    private func tellFollowers(_ duration: MonotonicTime.Duration?) {
        for (replica, message) in pulse?.notices(ofScripts: duration) ?? [] {
            reporter.send(.send(message, to: replica))
        }
    }

    /// On `slirp` new connections come from the sidecar.
    private func readSidecar() {
        _ = reporter.channel.fill()
        while let frame = try? reporter.channel.next() {
            switch try? StateRequest(frame) {
            case .adopt(let address)?:
                if let socket = reporter.channel.takeDescriptor() { loop.adoptLater(socket, from: address) }
            case .listen?: if let socket = reporter.channel.takeDescriptor() { loop.listen(socket) }
            case let request?: postponed.append(request)
            // The state can't go on behind a message that it has lost.
            case nil: postponed.append(.close)
            }
        }
    }

    private func refuse(_ socket: Int32) {
        guard Poll.events(of: .output(socket)) == POLLOUT else { return }
        var input = [UInt8](repeating: 0, count: StateLoop.readBytes)
        let count: Int = recv(socket, &input, input.count, Int32(MSG_PEEK))
        let (requests, bytes) = input.prefix(max(0, count)).withUnsafeBytes(WaitingClients.refusable)
        guard requests > 0 else { return }
        let replies = [UInt8](repeatElement(ScriptWait.reply, count: requests).joined())
        guard recv(socket, &input, bytes, 0) == bytes,
            send(socket, replies, replies.count, Int32(MSG_NOSIGNAL)) == replies.count
        else {
            // Later replies would be taken for those of the wrong requests.
            shutdown(socket, Int32(SHUT_RDWR))
            return
        }
    }
}
