import Glibc
import SystemIO

/// Copies bytes from one descriptor to another, as fast as the destination accepts them.
struct StreamRelay {
    private let source: Int32
    private let sink: Int32
    /// Whether the sink is closed when the source reaches end of file.
    private let endsSink: Bool
    private var waiting: ArraySlice<UInt8> = []
    private var hasEnded = false
    /// The reader whose bytes were copied to the program without being consumed from standard input. Nil once the program has
    /// read those bytes, and if this relay doesn't peek at standard input.
    private var offer: NonConsumingStdinReader?
    private var watch: FirstPipeReadDetector?
    /// The error of the write that ended the relay, if any.
    private(set) var writeError: Int32?

    init(from source: Int32, to sink: Int32, endsSink: Bool) {
        self.source = source
        self.sink = sink
        self.endsSink = endsSink
    }

    /// Creates a relay from standard input to `sink`. The peeked bytes in `offer` are consumed only once the program reads.
    ///
    /// - Parameter watch: detects the program's first read. If nil, the caller must detect that read and call `consumePeekedStdin`.
    init(offering offer: NonConsumingStdinReader, to sink: Int32, watch: FirstPipeReadDetector?) {
        self.init(from: STDIN_FILENO, to: sink, endsSink: true)
        (self.offer, self.watch) = (offer, watch)
        _ = fcntl(sink, F_SETFL, O_NONBLOCK)
    }

    private var awaitsRead: Bool { offer?.offered ?? 0 > 0 }

    /// The poll entry that waits for input on the source. The entry is disabled after the relay has ended, while bytes wait to be
    /// written, and while the program hasn't read the bytes that were peeked from standard input.
    var readPollSource: Poll.Source {
        .input(hasEnded || !waiting.isEmpty || awaitsRead ? -1 : source)
    }

    /// The poll entry that waits until the sink is writable. It is enabled while bytes are pending, or while `watch` awaits the
    /// program's first read.
    var writePollSource: Poll.Source { .output(!waiting.isEmpty || awaitsRead && watch != nil ? sink : -1) }

    /// Consumes the bytes that were peeked from standard input, if the program has read any of them. Also call this when the
    /// program exits, because a partial read doesn't make the pipe writable.
    mutating func consumeStdinIfProgramReadIt() {
        if awaitsRead, watch?.restorePipeSizeIfProgramHasRead(bytesWritten: offer?.offered ?? 0) == true {
            consumePeekedStdin()
        }
    }

    mutating func consumePeekedStdin() {
        offer?.consumePeekedBytes()
        offer = nil
    }

    mutating func transferBytes() {
        if awaitsRead { return consumeStdinIfProgramReadIt() }
        if waiting.isEmpty, !readFromSource() { return }
        writePendingBytesToSink()
    }

    /// Copies the remaining bytes, once no more will be written.
    mutating func copyRemainingBytes() {
        while !hasEnded, readFromSource() { writePendingBytesToSink() }
    }

    /// Reads from the source into `waiting`. Returns false if nothing was read.
    private mutating func readFromSource() -> Bool {
        if let offer {
            guard let first = offer.peek() else { return false }
            if first.isEmpty { endRelay() }
            waiting = first[...]
            return !first.isEmpty
        }
        var buffer = [UInt8](repeating: 0, count: 65_536)
        let count = Glibc.read(source, &buffer, buffer.count)
        if count < 0, errno == EAGAIN || errno == EINTR { return false }
        guard count > 0 else {
            endRelay()
            return false
        }
        waiting = buffer[..<count]
        return true
    }

    private mutating func writePendingBytesToSink() {
        while !waiting.isEmpty {
            let count = waiting.withUnsafeBytes { write(sink, $0.baseAddress, $0.count) }
            if count < 0, errno == EINTR { continue }
            if count < 0, errno == EAGAIN { return }
            guard count > 0 else {
                (waiting, writeError) = ([], errno)
                return endRelay()
            }
            waiting = waiting.dropFirst(count)
        }
    }

    private mutating func endRelay() {
        hasEnded = true
        if endsSink { close(sink) }
    }
}
