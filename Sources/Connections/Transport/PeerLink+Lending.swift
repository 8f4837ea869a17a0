// Passes ("lends") a workload's connected socket to the peer sidecar, instead of relaying its bytes.
//
// Theory of operation
//
//   caller's sidecar                                   callee's sidecar
//   OPEN (a socket follows)        ─────────────────▶  connects to its program
//   SOCKET, with the descriptor    ─────────────────▶  copies bytes between the two sockets
//                                  ◀─────────────────  ACCOUNT, RESET: the flow has closed
//
//   Each lent socket costs the callee's sidecar an extra descriptor. A sidecar that is short of descriptors
//   notifies its peer, which then relays bytes again.
//
//   Only a Unix socket can carry descriptors. They arrive in the order of their SOCKET frames, and never after them.

import Glibc
import Identity
import SidecarProtocol

extension PeerLink {
    /// Whether socket descriptors can be passed to the peer: the link is a local Unix socket, and the peer has descriptors to spare.
    package var canPassSockets: Bool { socket?.isLocal == true && isPeerBorrowing }

    /// Passes the peer a duplicate of the stream's connected socket, so that the peer copies its bytes directly. `descriptor`
    /// stays open.
    package func passSocket(_ descriptor: Int32, on id: StreamID) {
        session?.send(.socket(id))
        socket?.queueDescriptorForSending(descriptor)
        scheduleFlush()
    }

    func receivePassedSocket(for id: StreamID) {
        guard let descriptor = socket?.takeOldestReceivedDescriptor() else {
            return terminate(.protocolError, "an announced socket was not received")
        }
        if let stream = streams[id] {
            stream.end.receiveSocket(descriptor)
        } else if session?.isDatagramStream(id) == false {
            borrowed[id] = descriptor
        } else {
            Glibc.close(descriptor)
        }
    }

    func closePassedSocket(for id: StreamID) {
        if let descriptor = borrowed.removeValue(forKey: id) { Glibc.close(descriptor) }
    }
}
