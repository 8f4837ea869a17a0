// The objects behind the descriptors of simulated processes.

import Glibc

/// An inode, with the disk that has it.
struct DiskPlace {
    let disk: SimulatedDisk
    let inode: Inode
}

/// Several descriptors may share one. Its lock and its connection end with the last of them.
final class OpenFile {
    let place: DiskPlace?
    let socket: SocketEnd?
    /// The process of a pidfd.
    let process: SimulatedProcess?
    var offset: Int = 0
    /// The files that an epoll instance watches. A closed file leaves the list.
    var watched: [(file: Weak, token: UInt64)] = []

    struct Weak { weak var file: OpenFile? }

    var hasInput: Bool { process?.exitCode != nil || socket?.hasInput == true }

    init(_ place: DiskPlace? = nil, socket: SocketEnd? = nil, process: SimulatedProcess? = nil) {
        (self.place, self.socket, self.process) = (place, socket, process)
    }

    deinit { socket?.close() }
}

final class SocketEnd {
    struct Message {
        var bytes: ArraySlice<UInt8>
        var files: [OpenFile] = []
    }

    /// A part of the world that answers at once, in place of a peer.
    enum Service {
        case node
        /// Lends the channel of `mesh/host-call`, as `AgentOutboundDialer` does.
        case agent
        /// That channel, which connects to other hosts' agents.
        case caller
    }

    var inbox: [Message] = []
    var service: Service?
    /// Zero for none.
    var timeoutMilliseconds: Int = 0
    /// Whether the peer is on another host.
    var isRemote: Bool = false
    var isBlocking: Bool = true
    /// The connections that a listening socket has yet to accept.
    var backlog: [OpenFile] = []
    /// The process that has connected or bound this end.
    var owner: pid_t = 0
    /// Both ends of a connection to a runner have the orders that were sent over it.
    var submission: OrderSubmission?
    private(set) weak var peer: SocketEnd?
    private(set) var isEnded: Bool = false

    init(_ service: Service? = nil) { self.service = service }

    static func pair() -> (OpenFile, OpenFile) {
        let one = SocketEnd()
        return (OpenFile(socket: one), OpenFile(socket: one.makePeer()))
    }

    func makePeer() -> SocketEnd {
        let other = SocketEnd()
        (peer, other.peer) = (other, self)
        return other
    }

    var hasInput: Bool { !inbox.isEmpty || isEnded || !backlog.isEmpty }

    /// Ends both directions. The peer still reads what has arrived.
    func close() {
        (isEnded, inbox, backlog) = (true, [], [])
        peer?.isEnded = true
    }
}
