import Primitives

/// A queue of bytes to send to one client. It is stored in chunks, so that sent data is freed without moving the rest.
struct ChunkedSendQueue {
    /// The chunk that is being sent. `sent` is the number of its bytes already sent.
    private var first: [UInt8] = []
    private var sent = 0
    /// The chunks queued after `first`. Those before index `next` have already been consumed.
    private var others: [[UInt8]] = []
    private var next = 0
    /// The number of bytes waiting to be sent.
    private(set) var count = 0

    var isEmpty: Bool { count == 0 }

    mutating func append(_ bytes: UnsafeRawBufferPointer) {
        guard !bytes.isEmpty else { return }
        count += bytes.count
        if others.isEmpty, first.isEmpty || first.count + bytes.count <= Limits.stateOutputPiece {
            first.append(contentsOf: bytes)
        } else if let last = others.last, last.count + bytes.count <= Limits.stateOutputPiece {
            others[others.count - 1].append(contentsOf: bytes)
        } else {
            others.append(Array(bytes))
        }
    }

    /// Passes the next bytes to `send`, and removes as many as it reports having sent.
    ///
    /// - Returns: the result of `send`.
    mutating func send(_ send: (UnsafeRawBufferPointer) -> Int) -> Int {
        let taken = first.withUnsafeBytes { send(UnsafeRawBufferPointer(rebasing: $0[sent...])) }
        guard taken > 0 else { return taken }
        sent += taken
        count -= taken
        if sent == first.count { advanceToNextChunk() }
        return taken
    }

    private mutating func advanceToNextChunk() {
        sent = 0
        guard next < others.count else {
            return first.removeAll(keepingCapacity: first.capacity <= StateEventLoop.readBytes)
        }
        first = []
        swap(&first, &others[next])
        next += 1
        // Compact the array once half of its chunks have been sent.
        if next * 2 >= others.count {
            others.removeSubrange(..<next)
            next = 0
        }
    }
}
