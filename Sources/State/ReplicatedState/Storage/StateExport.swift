// Exports a whole state as one byte stream, for backups and migration.
//
// Theory of operation
//
//   The format is that of StateFileFrame.swift. A header of kind `export`, whose number and sequence are zero, is followed by the
//   snapshot's chunks, numbered from 0, and then by the later records, with consecutive sequence numbers. The end frame's
//   sequence is the number of frames before it. A stream without an end frame is incomplete, and nothing may follow that frame.
//
//   Records carry their sequence numbers from the log. To import, the caller opens an empty directory, writes the chunks as a
//   snapshot, and appends the records, which get new numbers. Some imports convert the data first, for example under strong
//   consistency.

import Primitives

package struct StateExportWriter: Sendable {
    private let seed: UInt32
    private var frames: UInt64 = 0
    private var unread: [UInt8]

    package init(group: StateGroupID) {
        let header = StateFileHeader(kind: .export, group: group, sequence: 0)
        seed = header.seed
        unread = header.encoded()
    }

    /// Appends a snapshot chunk. All chunks must precede the records.
    package mutating func append(chunk: [UInt8]) {
        append(StateFileFrame(sequence: frames, type: StateFileFrame.chunkType, payload: chunk))
    }

    package mutating func append(record payload: [UInt8], type: UInt8, sequence: UInt64) {
        append(StateFileFrame(sequence: sequence, type: type, payload: payload))
    }

    package mutating func appendEndFrame() {
        append(StateFileFrame(sequence: frames, type: StateFileFrame.endType, payload: []))
    }

    /// Removes and returns the bytes produced since the last call.
    package mutating func takeBytes() -> [UInt8] {
        defer { unread = [] }
        return unread
    }

    private mutating func append(_ frame: StateFileFrame) {
        frame.append(to: &unread, seed: seed)
        frames += 1
    }
}

package struct StateExportReader: Sendable {
    package enum Item: Equatable, Sendable {
        case group(StateGroupID)
        case chunk([UInt8])
        case record(type: UInt8, payload: [UInt8])
        /// The end of the export was reached.
        case end
    }

    package struct MalformedExport: Error, Hashable, Sendable, CustomStringConvertible {
        package var offset: Int
        package var reason: String

        package var description: String { "the export is damaged: \(reason), at byte \(offset)" }
    }

    private var buffer: [UInt8] = []
    private var used = 0
    private var offset = 0
    private var seed: UInt32?
    private var frames: UInt64 = 0
    /// The sequence number of the last record read, or nil before the first.
    private var sequence: UInt64?
    private var isEnded = false

    package init() {}

    package mutating func appendInput(_ bytes: [UInt8]) {
        buffer.removeFirst(used)
        used = 0
        buffer += bytes
    }

    /// Returns the next item, or nil if more bytes are needed.
    package mutating func next() throws(MalformedExport) -> Item? {
        guard let seed else { return try readHeader() }
        guard !isEnded else {
            if used < buffer.count {
                throw MalformedExport(offset: offset, reason: "unexpected trailing data")
            }
            return nil
        }
        let parsed = buffer.withUnsafeBytes {
            StateFileFrame.parse($0, at: used, seed: seed, sequence: nil)
        }
        switch parsed {
        case .incomplete: return nil
        case .invalid: throw MalformedExport(offset: offset, reason: "a checksum doesn't match")
        case .frame(let frame, let index):
            let item = try decodeItem(from: frame)
            offset += index - used
            used = index
            frames += 1
            return item
        }
    }

    /// Checks that the export was complete. Call this at the end of the input.
    package func verifyComplete() throws(MalformedExport) {
        guard isEnded else { throw MalformedExport(offset: offset, reason: "unexpected end of file") }
        if used < buffer.count { throw MalformedExport(offset: offset, reason: "unexpected trailing data") }
    }

    private mutating func readHeader() throws(MalformedExport) -> Item? {
        guard buffer.count >= StateFileHeader.bytes else { return nil }
        guard let header = StateFileHeader(buffer), header.kind == .export else {
            throw MalformedExport(offset: 0, reason: "no version 1 export header")
        }
        seed = header.seed
        used = StateFileHeader.bytes
        offset = StateFileHeader.bytes
        return .group(header.group)
    }

    private mutating func decodeItem(from frame: StateFileFrame) throws(MalformedExport) -> Item {
        let isNext: Bool
        switch frame.type {
        case StateFileFrame.chunkType:
            isNext =
                frame.sequence == frames && sequence == nil
                && frame.payload.count <= Limits.stateChunkBytesMaximum
        case StateFileFrame.endType:
            isNext = frame.sequence == frames && frame.payload.isEmpty
        default:
            isNext = sequence == nil || frame.sequence == sequence.map { $0 &+ 1 }
            sequence = frame.sequence
        }
        guard isNext else {
            throw MalformedExport(offset: offset, reason: "frame \(frames) is out of sequence")
        }
        switch frame.type {
        case StateFileFrame.chunkType: return .chunk(frame.payload)
        case StateFileFrame.endType:
            isEnded = true
            return .end
        default: return .record(type: frame.type, payload: frame.payload)
        }
    }
}
