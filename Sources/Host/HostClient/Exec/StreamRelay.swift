import Glibc
import SystemIO

/// Bytes on their way from one descriptor to another, as fast as the other takes them.
struct StreamRelay {
    private let source: Int32
    private let sink: Int32
    /// Whether the sink ends when the source does.
    private let endsSink: Bool
    private var waiting: ArraySlice<UInt8> = []
    private var hasEnded = false
    /// Nil once the program has read, and for any other stream than standard input.
    private var offer: InputOffer?
    private var watch: ReadWatch?
    /// The error of the write that ended the relay, if any.
    private(set) var writeError: Int32?

    init(from source: Int32, to sink: Int32, endsSink: Bool) {
        self.source = source
        self.sink = sink
        self.endsSink = endsSink
    }

    /// - Parameter watch: nil if the caller learns of the first read in another way, and calls `acceptOffer`.
    init(offering offer: InputOffer, to sink: Int32, watch: ReadWatch?) {
        self.init(from: STDIN_FILENO, to: sink, endsSink: true)
        (self.offer, self.watch) = (offer, watch)
        _ = fcntl(sink, F_SETFL, O_NONBLOCK)
    }

    private var awaitsRead: Bool { offer?.offered ?? 0 > 0 }

    /// Polls the source for input, while no bytes are pending.
    var reading: Poll.Source {
        .input(hasEnded || !waiting.isEmpty || awaitsRead ? -1 : source)
    }

    /// Polls the sink for room, while bytes are pending or the program's first read is awaited.
    var writing: Poll.Source { .output(!waiting.isEmpty || awaitsRead && watch != nil ? sink : -1) }

    /// Call it also at the program's end, since a read of only some offered bytes makes no room.
    mutating func reviewOffer() {
        if awaitsRead, watch?.noticesRead(of: offer?.offered ?? 0) == true { acceptOffer() }
    }

    mutating func acceptOffer() {
        offer?.accept()
        offer = nil
    }

    mutating func pass() {
        if awaitsRead { return reviewOffer() }
        if waiting.isEmpty, !read() { return }
        flush()
    }

    /// Copies the remaining bytes, once no more will be written.
    mutating func drain() {
        while !hasEnded, read() { flush() }
    }

    /// False where nothing came.
    private mutating func read() -> Bool {
        if let offer {
            guard let first = offer.peek() else { return false }
            if first.isEmpty { end() }
            waiting = first[...]
            return !first.isEmpty
        }
        var buffer = [UInt8](repeating: 0, count: 65_536)
        let count = Glibc.read(source, &buffer, buffer.count)
        if count < 0, errno == EAGAIN || errno == EINTR { return false }
        guard count > 0 else {
            end()
            return false
        }
        waiting = buffer[..<count]
        return true
    }

    private mutating func flush() {
        while !waiting.isEmpty {
            let count = waiting.withUnsafeBytes { write(sink, $0.baseAddress, $0.count) }
            if count < 0, errno == EINTR { continue }
            if count < 0, errno == EAGAIN { return }
            guard count > 0 else {
                (waiting, writeError) = ([], errno)
                return end()
            }
            waiting = waiting.dropFirst(count)
        }
    }

    private mutating func end() {
        hasEnded = true
        if endsSink { close(sink) }
    }
}
