import Foundation
import Glibc
import SystemIO
import Workloads

@testable import HostClient
@testable import HostSupport
@testable import Volumes

/// A volume, its snapshot and a copy of that, in a directory of their own.
final class CopyScene {
    struct Cut: Error {}

    /// An end of a link within this process. It counts and spoils the blocks that it receives.
    final class Link: SnapshotTransferConnection {
        let otherHost = "b"
        let stream: FramedStream
        var blocksMaximum = Int.max
        var isDamaging = false
        private(set) var blocks = 0
        private(set) var bytes = 0

        init(_ stream: FramedStream) { self.stream = stream }

        deinit { close(stream.descriptor) }

        func send(_ message: [UInt8]) throws { try stream.send(message) }

        func receive(atMost limit: Int) throws -> [UInt8] {
            var message = try stream.receive(atMost: limit)
            bytes += message.count
            guard limit == SnapshotIndex.blockBytes else { return message }
            guard blocks < blocksMaximum else { throw Cut() }
            blocks += 1
            if isDamaging { message[0] ^= 1 }
            return message
        }

        func receiveResponse(within seconds: Int) throws -> HostMessage {
            try HostMessage(canonical: try receive(atMost: HostMessage.bytesMaximum))
        }
    }

    private final class Sending: @unchecked Sendable {
        let run: () throws -> Void
        let end = DispatchSemaphore(value: 0)
        var failure: (any Error)?

        init(_ run: @escaping () throws -> Void) { self.run = run }
    }

    let top = "/tmp/mesh-copies-\(UUID().uuidString)"
    let paths: MeshPaths
    private let own: SnapshotStore
    private let live: SnapshotStore
    /// The digest of the last sender.
    private var offered: [UInt8] = []
    /// All that the last transfer has sent after its offer.
    private(set) var sentBytes = 0

    var volume: String { top + "/data" }
    var roots: [SnapshotSourceVolume] { [SnapshotSourceVolume(name: "data", path: volume)] }
    var snapshot: String { own.directory }
    var copy: String { SnapshotStore.directoryPath(for: .copy, volumes: ["shop/data"], in: paths) }

    init() throws {
        paths = MeshPaths(runtime: top, state: top + "/state", config: top, cache: top)
        try FileManager.default.createDirectory(atPath: top + "/data", withIntermediateDirectories: true)
        own = try SnapshotStore(.own, of: ["shop/data"], in: paths)
        live = try SnapshotStore(.live, of: ["shop/data"], in: paths)
        try own.createDirectories()
        try live.createDirectories()
    }

    deinit { try? FileManager.default.removeItem(atPath: top) }

    func write(_ name: String, blocks: [UInt8], more: Int = 0) throws {
        var data = Data()
        for block in blocks { data.append(Data(repeating: block, count: SnapshotIndex.blockBytes)) }
        try (data + Data(repeating: 7, count: more)).write(to: URL(filePath: "\(volume)/\(name)"))
    }

    func receiver() throws -> SnapshotCopyReceiver {
        SnapshotCopyReceiver(of: ["shop/data"], in: try SnapshotStore(.copy, of: ["shop/data"], in: paths))
    }

    /// Takes a snapshot.
    func sender() throws -> SnapshotSender {
        let scan = SnapshotScan(into: snapshot, of: roots)
        _ = try scan.runScanPass(.init())
        try scan.saveSnapshot()
        let sender = try SnapshotSender(own, isDraft: false, readLive: nil)
        offered = sender.digest
        return sender
    }

    /// Hashes the volume, and copies nothing.
    func liveSender(isDraft: Bool) throws -> SnapshotSender {
        let scan = SnapshotScan(into: live.directory, of: roots, .init(keepsContent: false))
        _ = try scan.runScanPass(.init())
        try scan.saveSnapshot()
        let sender = try SnapshotSender(live, isDraft: isDraft, readLive: scan.readBlocks)
        offered = sender.digest
        return sender
    }

    /// - Returns: how many blocks were sent.
    @discardableResult
    func send(cutAfter limit: Int = .max, isDamaged: Bool = false) throws -> Int {
        try transfer(cutAfter: limit, isDamaged: isDamaged, sender().transferStep)
    }

    /// Runs a sender in a thread of its own. The receiver's failure is thrown before the sender's.
    ///
    /// - Parameter digest: in place of the last sender's, for one that sends no offer.
    @discardableResult
    func transfer(
        digest: [UInt8]? = nil, cutAfter limit: Int = .max, isDamaged: Bool = false,
        _ send: @escaping (HostMessage, Link) throws -> Void
    ) throws -> Int {
        let ends = try FramedStream.pair()
        let link = Link(ends.0)
        let other = Link(ends.1)
        link.blocksMaximum = limit
        link.isDamaging = isDamaged
        let sending = Sending { try send(.done, other) }
        let descriptor = other.stream.descriptor
        Thread.detachNewThread {
            do { try sending.run() } catch { sending.failure = error }
            shutdown(descriptor, Int32(SHUT_RDWR))
            sending.end.signal()
        }
        let outcome = Result {
            if digest == nil { _ = try link.stream.receive(atMost: 16) }
            try receiver().receiveSnapshot(digest: digest ?? offered, over: link)
            try link.send(HostMessage.done.encoded())
        }
        shutdown(link.stream.descriptor, Int32(SHUT_RDWR))
        sending.end.wait()
        try outcome.get()
        if let failure = sending.failure { throw failure }
        sentBytes = link.bytes
        return link.blocks
    }

    func original() throws -> [String: Data?] {
        let names = try FileManager.default.contentsOfDirectory(atPath: volume)
        return Dictionary(
            uniqueKeysWithValues: names.map { ($0, FileManager.default.contents(atPath: "\(volume)/\($0)")) })
    }

    func copied() throws -> [String: Data?] {
        let files = try SnapshotStore.readIndex(at: copy + "/index").entries.dropFirst().map { entry in
            (
                String(decoding: entry.name, as: UTF8.self),
                FileManager.default.contents(
                    atPath: SnapshotStore.contentFilePath(ofNode: entry.node, in: copy))
            )
        }
        return Dictionary(uniqueKeysWithValues: files)
    }
}

extension SnapshotSender {
    func transferStep(_ offer: HostMessage, over link: CopyScene.Link) throws {
        try sendSnapshot(offer: offer, over: link)
    }
}
