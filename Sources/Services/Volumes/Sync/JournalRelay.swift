// Carries one session's journal from the volume server to the host with the copy, and that host's acknowledgements back.
//
// Every sync waits for this loop, so the loop runs in a process of its own, and does nothing else.

import Glibc
import HostClient
import HostSupport
import Primitives
import SystemIO
import VolumeServerLogic
import Workloads

struct JournalRelay {
    /// An idle host is asked for an acknowledgement at this interval, so that the server notices when the host is away.
    private static let pingMilliseconds: Int = 500

    private let server: VolumeServerClient
    private let link: AuthenticatedHostConnection

    /// Starts or resumes the session for `host`.
    init(of volumes: [String], to host: String, _ paths: MeshPaths) throws {
        link = try AuthenticatedHostConnection(to: host, paths)
        let exited = CommandError("the volume server has exited", fix: "see mesh ps")
        guard let server = VolumeServerClient(of: volumes, paths) else { throw exited }
        let session: UInt64
        switch server.request(.openJournal(host: host, volumes: server.names)) {
        case .journals(let journals) where journals.count == 1: session = journals[0].session
        case .failed(let what, let fix): throw CommandError(what, fix: fix)
        default: throw exited
        }
        self.server = server
        try link.send(.journal(volume: volumes[0], session: session))
        guard
            Socket.send(
                try link.receiveBytesResponse(within: AuthenticatedHostConnection.silenceSeconds),
                to: server.socket)
        else { throw exited }
    }

    /// Relays until the server ends the session, or until the link fails.
    func run() throws {
        link.disablePeerHeartbeatCheck()
        link.stream.setTimeout(seconds: VolumeJournalReceiver.silenceSeconds)
        var sources: [Poll.Source] = [.input(server.socket), .input(link.stream.descriptor)]
        var heardAt: Int = MonotonicTime.millisecondsExcludingSuspend()
        while true {
            if Poll.wait(for: &sources, milliseconds: JournalRelay.pingMilliseconds) == .timedOut {
                try link.send([])
            }
            if sources[1].isReady {
                switch try HostMessage(canonical: try link.receive(atMost: VolumeServerMessage.bytesMaximum))
                {
                case .bytes(let bytes):
                    guard Socket.send(bytes, to: server.socket, waiting: 10_000) else { return }
                case .refused(let what, let fix): throw CommandError(what, fix: fix)
                default: throw HostMessage.unexpected
                }
                heardAt = MonotonicTime.millisecondsExcludingSuspend()
            }
            if sources[0].isReady {
                guard
                    let bytes = Socket.receive(from: server.socket, atMost: VolumeServerMessage.bytesMaximum)
                else { return }
                try link.send(bytes)
            }
            let silence: Int = MonotonicTime.millisecondsExcludingSuspend() - heardAt
            guard silence < VolumeJournalReceiver.silenceSeconds * 1_000 else {
                throw CommandError(
                    "the host doesn't acknowledge the journal",
                    fix: "see mesh hosts; if that host is reachable, check its disk")
            }
        }
    }
}
