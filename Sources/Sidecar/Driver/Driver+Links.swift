// Sessions with the sidecars of peers.

import Identity
import Logging
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

extension Driver: PeerLinkDelegate {
    func dial(_ id: LinkID, _ target: DialTarget) {
        guard let credential = credentials?.current else { return }
        prepareCipher()
        links[id] = PeerLink.dial(
            id: id, target: target, credential: credential, local: target.instance.flatMap(connectLocally),
            on: socketEvents, delegate: self)
    }

    /// To a sidecar of this host and user, whose directory lies beside our own.
    private func connectLocally(to instance: InstanceID) -> Int32? {
        Socket.connected(to: paths.peersSocket(of: instance), isBlocking: false)
    }

    /// A peer connected to our listening socket, with a right first flight.
    func accept(_ socket: Int32) { accept(socket, .direct) }

    func accept(_ socket: Int32, _ path: LinkPath) {
        guard let credentials, stage != .stopping, links.count < Limits.linksMaximum else {
            return Socket.abort(socket)
        }
        let id = LinkID(number: LinkID.firstAccepted.number + acceptedLinkCount)
        acceptedLinkCount += 1
        if let old = handshakes.admit(id) { links[old]?.close(.limit) }
        links[id] = PeerLink.accept(
            id: id, socket: socket, credentials: credentials, path: path, on: socketEvents, delegate: self)
    }

    func linkBeganHandshake(_ link: PeerLink) { prepareCipher() }

    /// libcrypto takes milliseconds to load, which the first large record would wait for; a sidecar
    /// without sessions needn't have it in its memory.
    private func prepareCipher() {
        guard !isCipherPrepared else { return }
        isCipherPrepared = true
        try? startThread(named: "mesh-cipher") { prepareBulkCipher() }
    }

    func linkEstablished(_ link: PeerLink, _ peer: SessionPeer) {
        counters.handshakes += 1
        handshakes.leave(link.id)
        link.send(.finishesStreams)
        if !isBorrowing { link.send(.borrows(false)) }
        feed(.linkEstablished(link.id, peer, link.path))
    }

    func linkRenewed(_ link: PeerLink, _ peer: SessionPeer) {
        counters.handshakes += 1
        feed(.linkRenewed(link.id, peer))
    }

    func link(_ link: PeerLink, opened stream: StreamID, _ open: FlowOpen) {
        feed(.inboundOpen(nextFlow(), link.id, stream, open))
    }

    func link(_ link: PeerLink, received frame: ControlFrame) {
        feed(.frame(link.id, frame))
    }

    func linkClosed(_ link: PeerLink, _ reason: CloseReason, detail: String) {
        if handshakes.leave(link.id) { handshakeFailed(link, reason, detail) }
        guard links.removeValue(forKey: link.id) != nil else { return }
        feed(.linkClosed(link.id, reason, detail: detail))
        noteLoss(of: link.id, reason)
    }

    /// A caller that knew the key didn't become a peer: its version, payload or certificate isn't right, or it
    /// has gone. One line a second at most, since unauthenticated peers may have recorded a key.
    private func handshakeFailed(_ link: PeerLink, _ reason: CloseReason, _ detail: String) {
        counters.failedHandshakes += 1
        let now = MonotonicTime.current()
        guard stage != .stopping, now >= nextHandshakeWarning else { return }
        nextHandshakeWarning = now + Limits.handshakeWarningDuration
        logger.warning("a caller's handshake failed (\(reason.name)): \(detail)")
    }
}
