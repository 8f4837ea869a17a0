// Serves one snapshot of served volumes: reports which bytes have changed, and freezes the volumes for the last pass.
//
// A freeze parks the requests that would change the volumes, while reads and syncs continue. It ends at its deadline, or when the
// connection closes, so a crashed snapshot can't leave a database waiting. Each connection has its own thread, because the main
// thread may be waiting in the kernel for a parked request.

import Glibc
import Primitives
import SystemIO
import VolumeServerLogic

struct SnapshotConnection {
    private let socket: Int32
    private let volumes: [String]
    private let session: FUSESession
    /// When the current freeze ends, in `MonotonicTime.millisecondsExcludingSuspend`; nil if the volumes aren't frozen.
    private var deadline: Int?

    /// Takes over the socket, and serves it until the other side closes it.
    ///
    /// - Parameter launches: the process IDs of the launches that use the volumes through the server.
    static func start(on socket: Int32, volumes: [String], launches: [pid_t], _ session: FUSESession) {
        do {
            try startThread(named: "snapshot") {
                session.withObservers { $0.add(socket, volumes: volumes) }
                VolumeServerMessage.launches(launches).send(to: socket)
                var connection = SnapshotConnection(socket: socket, volumes: volumes, session: session)
                while connection.serveNextMessage() {}
                connection.thaw()
                session.withObservers { $0.remove(socket) }
                close(socket)
            }
        } catch { close(socket) }
    }

    /// Returns false if the connection has ended.
    private mutating func serveNextMessage() -> Bool {
        let left: Int? = deadline.map { max(0, $0 - MonotonicTime.millisecondsExcludingSuspend()) }
        guard left != 0, Poll.wait(for: .input(socket), milliseconds: left ?? -1) != .timedOut else {
            thaw()
            return true
        }
        guard let bytes = Socket.receive(from: socket, atMost: VolumeServerMessage.bytesMaximum) else {
            return false
        }
        guard !bytes.isEmpty else { return true }
        let (socket, reply): (Int32, VolumeServerMessage)
        socket = self.socket
        switch try? VolumeServerMessage(canonical: bytes) {
        case .takeChanges:
            reply = .changes(
                session.withObservers { $0.takeChanges(of: socket, about: VolumeServerMessage.rangesPerPage) }
            )
        case .freeze(let milliseconds):
            deadline = MonotonicTime.millisecondsExcludingSuspend() + milliseconds
            session.withObservers { $0.freeze(socket) }
            reply = .frozen(
                session.withJournals { [volumes] in
                    $0.appendDeferredRecords()
                    $0.flush()
                    return $0.coordinator.progress(ofSessionsWith: volumes)
                })
        case .thaw:
            reply = .thawed(wasFrozen: deadline != nil)
            thaw()
        default: return false
        }
        reply.send(to: socket)
        return true
    }

    private mutating func thaw() {
        deadline = nil
        session.replay(session.withObservers { [socket] in $0.thaw(socket) })
    }
}
