import SeededInput
import Testing
import VolumeServerLogic

/// The layouts are those of `linux/fuse.h`. `Tests/Conformance/Files` checks them against the kernel.
@Suite("FUSE messages")
struct FUSEMessageTests {
    static func bytes(_ values: UInt32...) -> [UInt8] { values.withUnsafeBytes(Array.init) }

    static func request(_ opcode: UInt32, _ arguments: [UInt8]) -> [UInt8] {
        bytes(UInt32(40 + arguments.count), opcode, 7, 0, 3, 0, 1000, 100, 42, 0) + arguments
    }

    static func write(size: UInt32, offset: [UInt8] = bytes(4096, 0), _ data: [UInt8]) -> [UInt8] {
        request(16, bytes(0, 0) + offset + bytes(size, 1, 0, 0, 0o10000, 0) + data)
    }

    private func isMalformed(_ message: [UInt8]) -> Bool {
        message.withUnsafeBytes {
            if case .malformed = FUSERequest(decoding: $0)?.operation { true } else { false }
        }
    }

    @Test("a write has its caller, offset, flags and bytes")
    func write() throws {
        try Self.write(size: 3, [1, 2, 3]).withUnsafeBytes { message in
            let request = try #require(FUSERequest(decoding: message))
            #expect(
                request.id == 7 && request.node == 3 && request.caller.user == 1000
                    && request.caller.group == 100)
            guard case .write(let write) = request.operation else {
                Issue.record("decoded as \(request.operation)")
                return
            }
            #expect(write.offset == 4096 && Array(write.bytes) == [1, 2, 3])
            #expect(write.openFlags == 0o10000 && write.isFromMapping)
        }
    }

    @Test("a name that could leave its directory is refused", arguments: ["", ".", "..", "/", "../a", "a/b"])
    func escapingNames(name: String) {
        let (bad, good) = (Array(name.utf8) + [0], Array("...".utf8) + [0])
        #expect(isMalformed(Self.request(1, bad)) && isMalformed(Self.request(10, bad)))
        #expect(isMalformed(Self.request(12, Self.bytes(1, 0) + good + bad)))
        #expect(!isMalformed(Self.request(12, Self.bytes(1, 0) + good + good)))
    }

    @Test("a transfer may have the negotiated size, and no byte more")
    func transferLimit() {
        let limit = FUSELimits.transferBytes
        for (size, isRefused) in [(limit, false), (limit + 1, true)] {
            #expect(
                isMalformed(Self.write(size: UInt32(size), [UInt8](repeating: 0, count: size))) == isRefused)
            #expect(isMalformed(Self.request(15, Self.bytes(0, 0, 0, 0, UInt32(size), 0))) == isRefused)
        }
        #expect(isMalformed(Self.write(size: 4, [1, 2, 3])))
        #expect(isMalformed(Self.write(size: 1, offset: Self.bytes(.max, 0x7FFF_FFFF), [1])))
    }

    @Test("replies have the kernel's sizes, and an error discards the content")
    func replySizes() {
        var reply = FUSEReply()
        var sizes: [Int] = []
        reply.appendEntry(2, FUSEFileStatus(), cachesName: true)
        sizes.append(reply.finish(answering: 1).count)
        for isExtended in [false, true] {
            reply.appendStatus(FUSEFileStatus(), isExtended: isExtended)
            sizes.append(reply.finish(answering: 1).count)
        }
        #expect(sizes == [16 + 128, 16 + 104, 16 + 288])
        reply.appendSize(5)
        let failure = Array(reply.finish(answering: 9, error: 28))
        #expect(failure == Self.bytes(16, UInt32(bitPattern: -28), 9, 0))
    }

    @Test("directory entries grow by at most a third, so those that were read fit into the reply")
    func directoryEntries() {
        var reply = FUSEReply()
        for length in 1...255 {
            let size = (19 + length + 1 + 7) / 8 * 8
            var entry = Self.bytes(5, 0, 6, 0) + [UInt8(size & 255), UInt8(size >> 8), 8]
            entry += [UInt8](repeating: 97, count: length) + [UInt8](repeating: 0, count: size - 19 - length)
            entry.withUnsafeBytes { reply.appendDirectoryEntries($0) }
            let converted = Array(reply.finish(answering: 1).dropFirst(16))
            #expect(
                converted.starts(with: Self.bytes(5, 0, 6, 0, UInt32(length), 8) + entry[19..<19 + length]))
            #expect(converted.count % 8 == 0 && converted.count * 3 <= size * 4)
        }
    }

    @Test("a launch's message may have fields of a later release")
    func laterFields() throws {
        let message = VolumeServerMessage.attach(volumes: ["db"])
        #expect(message.encoded() == [0x82, 0, 0x81, 0x62, 100, 98])
        #expect(
            try VolumeServerMessage(canonical: [0x83] + message.encoded().dropFirst() + [0xF5]) == message)
    }
}

@Suite struct FUSEMutationTests {
    private static let properties: [Mutations.Property] = [
        (
            "fuse-request",
            { mutated in
                // Repair the length, or nearly every mutation would be refused before its arguments are read.
                let message = FUSEMessageTests.bytes(UInt32(max(4, mutated.count))) + mutated.dropFirst(4)
                message.withUnsafeBytes { message in
                    switch FUSERequest(decoding: message)?.operation {
                    case .lookUp(let name), .remove(let name, _), .link(_, let name): requireEntryName(name)
                    case .rename(let name, _, let newName, _): [name, newName].forEach(requireEntryName)
                    case .write(let write):
                        precondition(write.offset >= 0 && write.bytes.count <= message.count - 80)
                    case .read(let offset, let size):
                        precondition(offset >= 0 && size <= FUSELimits.transferBytes)
                    default: break
                    }
                }
            }
        ),
        (
            "volume-server-message",
            { bytes in
                guard let message = try? VolumeServerMessage(canonical: bytes) else { return }
                precondition((try? VolumeServerMessage(canonical: message.encoded())) == message)
            }
        ),
    ]

    private static func requireEntryName(_ name: FUSEName) {
        precondition(name.firstIndex(of: 0) == name.count - 1 && !name.contains(47))
        precondition(![[0], [46, 0], [46, 46, 0]].contains(name))
    }

    @Test("no damaged request or message crashes the volume server's decoders")
    func mutations() throws {
        let names = Array("a.\0..b\0".utf8)
        let requests = (1...52).flatMap { opcode in
            [0, 8, 16, 88].map { FUSEMessageTests.request(opcode, [UInt8](repeating: 0, count: $0) + names) }
        }
        try Mutations.check(
            "fuse-request", of: Self.properties,
            from: requests + [FUSEMessageTests.write(size: 3, [1, 2, 3])])
        let messages: [VolumeServerMessage] = [
            .attach(volumes: ["db", "files"]), .attached, .failed(what: "a", fix: "b"),
            .observe(volumes: ["db"]), .launches([7, 70_000]), .takeChanges, .changes(nil),
            .changes([ChangedRange(inode: 9, bytes: 5..<Int.max)]), .freeze(milliseconds: 900), .frozen([]),
            .thaw, .thawed(wasFrozen: true), .listLaunches(volumes: ["db"]),
            .openJournal(host: "b", volumes: ["db"]), .listJournals(volumes: ["db"]), .journals([]),
        ]
        try Mutations.check("volume-server-message", of: Self.properties, from: messages.map { $0.encoded() })
    }
}
