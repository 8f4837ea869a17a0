import Primitives

/// Bytes on their way to one client, in pieces: sent pieces are freed, and the waiting bytes aren't moved.
struct OutputQueue {
    /// The piece that is being sent, and how much of it is gone.
    private var first: [UInt8] = []
    private var sent = 0
    /// Pieces behind it; those before `next` are gone.
    private var others: [[UInt8]] = []
    private var next = 0
    /// Bytes that wait.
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

    /// Lets `send` have the bytes that come next, and forgets as many as it says that it took.
    ///
    /// - Returns: what `send` returned.
    mutating func send(_ send: (UnsafeRawBufferPointer) -> Int) -> Int {
        let taken = first.withUnsafeBytes { send(UnsafeRawBufferPointer(rebasing: $0[sent...])) }
        guard taken > 0 else { return taken }
        sent += taken
        count -= taken
        if sent == first.count { advance() }
        return taken
    }

    private mutating func advance() {
        sent = 0
        guard next < others.count else {
            return first.removeAll(keepingCapacity: first.capacity <= StateLoop.readBytes)
        }
        first = []
        swap(&first, &others[next])
        next += 1
        // Compacts the array once half of its pieces have been sent.
        if next * 2 >= others.count {
            others.removeSubrange(..<next)
            next = 0
        }
    }
}
