// The objects behind the descriptors of simulated processes.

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
        case runner, node
        /// Lends the channel of `mesh/host-call`, as `SharedCaller` does.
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
    /// The orders that a connection to the runner has staged.
    var staged: [(bytes: [UInt8], expected: UInt64)] = []
    private(set) weak var peer: SocketEnd?
    private(set) var isEnded: Bool = false

    init(_ service: Service? = nil) { self.service = service }

    static func pair() -> (OpenFile, OpenFile) {
        let (one, other): (SocketEnd, SocketEnd) = (SocketEnd(), SocketEnd())
        (one.peer, other.peer) = (other, one)
        return (OpenFile(socket: one), OpenFile(socket: other))
    }

    var hasInput: Bool { !inbox.isEmpty || isEnded }

    /// Ends both directions. The peer still reads what has arrived.
    func close() {
        (isEnded, inbox) = (true, [])
        peer?.isEnded = true
    }
}
