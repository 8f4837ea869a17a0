// Connections of workloads that go from one sidecar to the other, in place of their bytes.
//
// Theory of operation
//
//   caller's sidecar                                   callee's sidecar
//   OPEN (a socket follows)        ─────────────────▶  connects to its program
//   SOCKET, and a descriptor beside it ─────────────▶  passes bytes from one socket to the other
//                                  ◀─────────────────  ACCOUNT, RESET: it is over
//
//   Each takes a descriptor more at the callee's. One that runs short of them says so, and gets bytes again.
//
//   Only a unix socket carries descriptors. They arrive in the order of their SOCKET frames, and never after them.

import Glibc
import Identity
import SidecarProtocol

extension PeerLink {
    /// Whether the peer can borrow sockets: it is a sidecar of this host and user, and has room.
    package var lendsSockets: Bool { socket?.isLocal == true && isPeerBorrowing }

    /// The peer gets the connection that the stream is about, and passes its bytes on by itself. It stays the caller's,
    /// too.
    package func lend(_ descriptor: Int32, on id: StreamID) {
        session?.send(.socket(id))
        socket?.lend(descriptor)
        scheduleFlush()
    }

    func borrow(for id: StreamID) {
        guard let descriptor = socket?.borrow() else {
            return end(.protocolError, "an announced socket was not received")
        }
        if let stream = streams[id] {
            stream.end.receiveSocket(descriptor)
        } else if session?.isDatagram(id) == false {
            borrowed[id] = descriptor
        } else {
            Glibc.close(descriptor)
        }
    }

    func closeBorrowed(for id: StreamID) {
        if let descriptor = borrowed.removeValue(forKey: id) { Glibc.close(descriptor) }
    }
}
