// Reads the JSON members of a flow record (a log line about one connection) in place. Parsing tens of megabytes into JSON trees
// would take seconds.

import Glibc
import HostClient
import HostSupport
import Primitives

/// The bytes of one line of a records file, with the byte ranges of the members needed to join records.
///
/// Members are searched for in the order in which sidecars write them, and other members may lie between them. A member's name
/// can't match inside a string value by mistake, because quotation marks are escaped there.
package struct FlowRecordLine {
    package let bytes: UnsafeRawBufferPointer
    package let time: Range<Int>
    package let event: Range<Int>
    /// The range of the flow id. Empty if the record has none, for example because the flow never opened or leaves the mesh.
    let flow: Range<Int>
    package let direction: Range<Int>
    let flowProtocol: Range<Int>
    let port: Range<Int>
    let source: Range<Int>
    /// The ranges of the ends' pools. Empty for an end that isn't in another pool.
    let sourcePool: Range<Int>
    package let destinationPool: Range<Int>
    /// The range of the destination's identity. Empty if the destination is outside the mesh.
    package let destination: Range<Int>
    let destinationAddress: Range<Int>
    let sent: Range<Int>
    let received: Range<Int>

    /// Returns nil if the line isn't a flow record.
    package init?(_ line: UnsafeRawBufferPointer) {
        guard line.first == UInt8(ascii: "{"), line.last == UInt8(ascii: "}") else { return nil }
        var position = 0
        func rangeOfNextValue(_ name: StaticString) -> Range<Int>? {
            guard let start = line.index(of: name, from: position) else { return nil }
            let first = start + name.utf8CodeUnitCount
            guard let end = FlowRecordLine.endOfValue(in: line, from: first) else { return nil }
            position = end
            if line[first] == UInt8(ascii: "\"") { return (first + 1)..<end }
            // Treat `null` as an empty string.
            return line[first] == UInt8(ascii: "n") ? first..<first : first..<end
        }
        // A pool directly follows its identity. A search could find the pool of the other end instead.
        func rangeOfPool() -> Range<Int>? {
            FlowRecordLine.hasText(#"","pool":"#, in: line, at: position)
                ? rangeOfNextValue(#""pool":"#) : position..<position
        }
        guard let time = rangeOfNextValue(#""time":"#), let event = rangeOfNextValue(#""event":"#),
            let flow = rangeOfNextValue(#""flow_id":"#), let direction = rangeOfNextValue(#""direction":"#),
            let flowProtocol = rangeOfNextValue(#""protocol":"#), let port = rangeOfNextValue(#""port":"#),
            let source = rangeOfNextValue(#""identity":"#), let sourcePool = rangeOfPool(),
            rangeOfNextValue(#""addr":"#) != nil,
            let destination = rangeOfNextValue(#""identity":"#), let destinationPool = rangeOfPool(),
            let address = rangeOfNextValue(#""addr":"#),
            let sent = rangeOfNextValue(#""bytes_sent":"#), let received = rangeOfNextValue(#""bytes_recv":"#)
        else { return nil }
        bytes = line
        self.time = time
        self.event = event
        self.flow = flow
        self.direction = direction
        self.flowProtocol = flowProtocol
        self.port = port
        self.source = source
        self.sourcePool = sourcePool
        self.destinationPool = destinationPool
        self.destination = destination
        destinationAddress = address
        self.sent = sent
        self.received = received
    }

    /// Returns whether the line describes the records file instead of a flow. Such a line is a signature, a notice of lost
    /// records, or a notice of deleted records.
    static func isMetadataLine(_ line: UnsafeRawBufferPointer) -> Bool {
        isSignatureLine(line) || hasEventAtFixedOffset(line, event: #"","event":"gap","#)
            || hasEventAtFixedOffset(line, event: cut)
            || isRecordsRemovedNotice(line)
    }

    /// Returns whether the line is a notice that the records of exited instances were removed.
    package static func isRecordsRemovedNotice(_ line: UnsafeRawBufferPointer) -> Bool {
        hasEventAtFixedOffset(line, event: #"","event":"removed","#)
    }

    private static let cut: StaticString = #"","event":"cut","after":""#

    /// If `line` is the notice that a records file was deleted, returns the last hash of that file. Returns nil for any other line.
    static func deletedFileHash(in line: UnsafeRawBufferPointer) -> [UInt8]? {
        let start = 33 + cut.utf8CodeUnitCount
        guard hasEventAtFixedOffset(line, event: cut), line.count > start + 64 else { return nil }
        return [UInt8](hex: String(decoding: line[start..<(start + 64)], as: UTF8.self))
    }

    static func isSignatureLine(_ line: UnsafeRawBufferPointer) -> Bool {
        hasEventAtFixedOffset(line, event: #"","event":"signature","#)
    }

    /// Returns whether `event` appears at its fixed offset in `{"time":"2026-01-01T00:00:00.000Z","event":"…",`.
    private static func hasEventAtFixedOffset(_ line: UnsafeRawBufferPointer, event: StaticString) -> Bool {
        hasText(event, in: line, at: 33)
    }

    private static func hasText(_ text: StaticString, in line: UnsafeRawBufferPointer, at position: Int)
        -> Bool
    {
        let count = text.utf8CodeUnitCount
        guard line.count > position + count else { return false }
        return UnsafeRawBufferPointer(rebasing: line[position..<(position + count)]).index(of: text) == 0
    }

    package func text(_ range: Range<Int>) -> String {
        let slice = UnsafeRawBufferPointer(rebasing: bytes[range])
        guard slice.contains(UInt8(ascii: "\\")) else { return String(decoding: slice, as: UTF8.self) }
        return JSON(parsing: [UInt8(ascii: "\"")] + Array(slice) + [UInt8(ascii: "\"")])?.text ?? "?"
    }

    /// Returns an end's SPIFFE ID, or its three-part name if the end is in another pool.
    func identityText(_ identity: Range<Int>, pool: Range<Int>) -> String {
        guard !pool.isEmpty else { return text(identity) }
        let end: JSON = .object(["identity": .text(text(identity)), "pool": .text(text(pool))])
        return end.peerIdentityText ?? "?"
    }

    /// Appends the raw bytes in `range` to `key`, followed by a zero byte.
    func appendNullTerminatedBytes(in range: Range<Int>, to key: inout [UInt8]) {
        key.append(contentsOf: UnsafeRawBufferPointer(rebasing: bytes[range]))
        key.append(0)
    }

    /// Parses `range` as a decimal number. Returns 0 if it isn't a number, and `Int.max` on overflow.
    func parseNumber(_ range: Range<Int>) -> Int {
        var value = 0
        for byte in bytes[range] {
            guard (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(byte) else { return 0 }
            let (product, over) = value.multipliedReportingOverflow(by: 10)
            let (sum, overToo) = product.addingReportingOverflow(Int(byte) - 48)
            guard !over, !overToo else { return Int.max }
            value = sum
        }
        return value
    }

    package func hasBytes(in range: Range<Int>, equalTo text: StaticString) -> Bool {
        range.count == text.utf8CodeUnitCount
            && memcmp(bytes.baseAddress! + range.lowerBound, text.utf8Start, range.count) == 0
    }

    /// Returns the end offset of the value that starts at `first`: a string's closing quotation mark, or the byte after a number.
    private static func endOfValue(in line: UnsafeRawBufferPointer, from first: Int) -> Int? {
        guard first < line.count, let base = line.baseAddress else { return nil }
        var position = first
        guard line[first] == UInt8(ascii: "\"") else {
            while position < line.count, line[position] != UInt8(ascii: ","),
                line[position] != UInt8(ascii: "}")
            {
                position += 1
            }
            return position < line.count ? position : nil
        }
        while position + 1 < line.count,
            let hit = memchr(base + position + 1, 0x22, line.count - position - 1)
        {
            position = UnsafeRawPointer(hit) - base
            // A quotation mark after an odd number of backslashes is part of the text.
            var slashes = 0
            while line[position - 1 - slashes] == UInt8(ascii: "\\") { slashes += 1 }
            if slashes % 2 == 0 { return position }
        }
        return nil
    }
}
