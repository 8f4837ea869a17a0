// Receives the acknowledgements of one copy from the job that relays its journal, and answers the syncs that they complete.

import Glibc
import Primitives
import SystemIO
import VolumeServerLogic

package struct JournalConnection {
    package let socket: Int32
    private let session: UInt64
    private let handler: any JournaledRequestHandler

    /// Takes over the socket, and serves it on a new thread until either side ends the connection.
    static func start(
        on socket: Int32, host: String, volumes: [String], _ handler: any JournaledRequestHandler
    ) {
        do {
            try startThread(named: "journal") {
                if let connection = JournalConnection(on: socket, host: host, volumes: volumes, handler) {
                    repeat { Poll.wait(for: .input(socket)) } while connection.receive()
                }
                close(socket)
            }
        } catch {
            close(socket)
        }
    }

    /// Answers `VolumeServerMessage.openJournal`. Returns nil if the request was refused.
    package init?(on socket: Int32, host: String, volumes: [String], _ handler: any JournaledRequestHandler) {
        let opened: UInt64? = handler.withJournals { journals in
            for volume in volumes { journals.checkForChangeFromBelow(FUSEName(volume.utf8CString)) }
            guard
                let progress = journals.coordinator.openSession(
                    for: host, volumes: volumes, newID: .random(in: 2..<1 << 62),
                    at: MonotonicTime.millisecondsExcludingSuspend())
            else {
                VolumeServerMessage.failed(
                    what: "the volume server has no sync setting for these volumes yet", fix: "see mesh ps"
                ).send(to: socket)
                return nil
            }
            if let former = journals.sockets.updateValue(socket, forKey: progress.session) {
                shutdown(former, Int32(SHUT_RDWR))
            }
            VolumeServerMessage.journals([progress]).send(to: socket)
            return progress.session
        }
        guard let opened else { return nil }
        (self.socket, session, self.handler) = (socket, opened, handler)
    }

    /// Handles the next acknowledgement. Returns false if the connection has ended, and its socket must be closed.
    package func receive() -> Bool {
        let bytes: [UInt8]? = Socket.receive(from: socket, atMost: 64)
        guard bytes?.isEmpty != true else { return true }
        let message: JournalAcknowledgement? = bytes.flatMap { try? JournalAcknowledgement(canonical: $0) }
        let replies: [WaitingReply] = handler.withJournals { journals in
            guard journals.sockets[session] == socket else { return [] }
            guard let message else {
                journals.sockets[session] = nil
                journals.coordinator.disconnect(session)
                return []
            }
            journals.coordinator.acknowledge(
                message, in: session, at: MonotonicTime.millisecondsExcludingSuspend())
            journals.flushAfterAcknowledgement()
            return journals.takePassedReplies()
        }
        handler.send(replies)
        return message != nil
    }
}
