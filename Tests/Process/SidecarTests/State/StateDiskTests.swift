import Foundation
import Glibc
import Primitives
import ReplicatedState
import StateFiles
import Testing
import Transport

@testable import Sidecar

/// The log on real files.
@Suite("The state's directory on a disk")
struct StateDiskTests {
    private static let group = StateGroupID([UInt8](repeating: 7, count: 16))!

    private func withDirectory(_ body: (String) throws -> Void) throws {
        let directory = "/tmp/mesh-state-\(getpid())-\(UInt32.random(in: 0 ... .max))"
        defer { try? FileManager.default.removeItem(atPath: directory) }
        try body(directory + "/ns/name")
    }

    @Test("directory and files are their owner's alone, and one process owns them")
    func ownership() throws {
        try withDirectory { path in
            var first: StateDirectory? = try StateDirectory(path: path)
            _ = try first?.perform(.write(file: "log-1", offset: 0, [1, 2, 3]))
            var status = stat()
            #expect(stat(path, &status) == 0 && status.st_mode & 0o777 == 0o700)
            #expect(stat(path + "/log-1", &status) == 0 && status.st_mode & 0o777 == 0o600)
            #expect(throws: StateDirectoryError.self) { try StateDirectory(path: path) }
            first = nil
            #expect(throws: Never.self) { try StateDirectory(path: path) }
            // A directory that others may read is closed to them before anything is written.
            chmod(path, 0o755)
            _ = try StateDirectory(path: path)
            #expect(stat(path, &status) == 0 && status.st_mode & 0o777 == 0o700)
        }
    }

    @Test("a relative path is made below the working directory, not below the root")
    func relative() throws {
        let up = FileManager.default.currentDirectoryPath.split(separator: "/").map { _ in "../" }.joined()
        try withDirectory { path in
            _ = try StateDirectory(path: up + path.dropFirst())
            var status = stat()
            #expect(stat(path, &status) == 0 && status.st_mode & 0o777 == 0o700)
        }
    }

    @Test("a replica's name stays with its directory, also where that is moved; a copy gets another")
    func name() throws {
        try withDirectory { path in
            func name(_ path: String) throws -> [UInt8] { try StateDirectory(path: path).replicaName() }
            let first = try name(path)
            #expect(try first.count == 16 && name(path) == first)
            try FileManager.default.copyItem(atPath: path, toPath: path + "-copy")
            let copied = try name(path + "-copy")
            #expect(try copied != first && name(path + "-copy") == copied && name(path) == first)
            try FileManager.default.moveItem(atPath: path, toPath: path + "-moved")
            #expect(try name(path + "-moved") == first)
            // Cut short, as by a power failure: no name that could be another's.
            #expect(truncate(path + "-moved/replica", 16) == 0)
            #expect(try name(path + "-moved") != first)
        }
    }

    @Test("each disk operation follows its interface's contract, and a symbolic link isn't treated as a file")
    func operations() throws {
        try withDirectory { path in
            let directory = try StateDirectory(path: path)
            #expect(try directory.perform(.read(file: "a", offset: 0, count: 9)) == .bytes([]))
            #expect(try directory.perform(.write(file: "a", offset: 4, [5, 6])) == .done)
            #expect(
                try directory.perform(.read(file: "a", offset: 0, count: 9)) == .bytes([0, 0, 0, 0, 5, 6]))
            #expect(try directory.perform(.read(file: "a", offset: 6, count: 9)) == .bytes([]))
            #expect(try directory.perform(.preallocate(file: "b", size: 10_000)) == .done)
            #expect(try directory.perform(.preallocate(file: "b", size: 5_000)) == .done)
            let files = [DiskFileInfo(name: "a", size: 6), DiskFileInfo(name: "b", size: 10_000)]
            #expect(try directory.perform(.list) == .files(files))
            #expect(try directory.perform(.sync(file: "a")) == .done)
            #expect(throws: DiskFailure.self) { try directory.perform(.sync(file: "c")) }
            #expect(try directory.perform(.rename(from: "a", to: "b")) == .done)
            #expect(try directory.perform(.write(file: "b", offset: 0, [9])) == .done)
            #expect(
                try directory.perform(.read(file: "b", offset: 0, count: 9)) == .bytes([9, 0, 0, 0, 5, 6]))
            #expect(try directory.perform(.syncDirectory) == .done)
            #expect(try directory.perform(.remove(file: "b")) == .done)
            #expect(try directory.perform(.remove(file: "b")) == .done)
            symlink("/etc/passwd", path + "/l")
            #expect(try directory.perform(.list) == .files([]))
            #expect(throws: DiskFailure.self) { try directory.perform(.read(file: "l", offset: 0, count: 1)) }
            // More files than are kept open.
            for number in 0..<20 {
                _ = try directory.perform(.write(file: "f\(number)", offset: 0, [UInt8(number)]))
            }
            for number in 0..<20 {
                let read = try directory.perform(.read(file: "f\(number)", offset: 0, count: 2))
                #expect(read == .bytes([UInt8(number)]))
            }
        }
    }

    @Test("a log on the disk's thread is found again, whole, by the next process")
    func log() throws {
        try withDirectory { path in
            var owner = try DiskOwner(path: path, segmentBytes: 65_536)
            owner.run { $0.open(effects: &$1) }
            owner.settle()
            #expect(owner.opening?.isNew == true)
            for number in 0..<2_000 { owner.append([UInt8](repeating: UInt8(number & 255), count: 100)) }
            owner.settle()
            #expect(owner.durable == 2_000)
            owner.run { $0.close(at: DiskOwner.now, effects: &$1) }
            owner.settle()
            #expect(owner.disk.close(atMost: .seconds(30)))
            owner = try DiskOwner(path: path, segmentBytes: 65_536)
            owner.run { $0.open(effects: &$1) }
            owner.settle()
            #expect(owner.opening?.isClean == true && owner.opening?.last == 2_000)
            #expect(owner.records == 2_000)
            #expect(owner.disk.close(atMost: .seconds(30)))
        }
    }

    @Test(
        "a full file system refuses records, loses none that was durable, and clears by itself",
        .enabled(if: geteuid() == 0, "mounting a small file system needs root"))
    func fullDisk() throws {
        try withDirectory { path in
            _ = try StateDirectory(path: path)
            let mounted = mount("mesh-test", path, "tmpfs", 0, "size=4m,mode=0700")
            try #require(mounted == 0, "mount: \(errno)")
            defer { umount2(path, Int32(MNT_DETACH)) }
            var owner = try DiskOwner(path: path, segmentBytes: 1 << 20)
            owner.run { $0.open(effects: &$1) }
            owner.settle()
            let filler = Glibc.open(path + "/filler", O_WRONLY | O_CREAT, 0o600)
            let chunk = [UInt8](repeating: 1, count: 65_536)
            while write(filler, chunk, chunk.count) > 0 {}
            close(filler)
            var taken: UInt64 = 0
            while taken < 10_000, owner.append(chunk) {
                owner.settle()
                taken += 1
            }
            #expect(owner.isFull && taken > 0 && owner.durable == taken)
            #expect(
                owner.log.rejectionReason(forPayloadSize: 1) == .full
                    && owner.log.rejectionReason(forPayloadSize: 1, isReserved: true) == nil)
            let isTaken = owner.append([1])
            #expect(!isTaken)
            unlink(path + "/filler")
            let later = DiskOwner.now + Limits.stateSpaceRetry
            owner.run { $0.handleDeadline(at: later, effects: &$1) }
            owner.settle()
            let isTakenThen = owner.append(chunk)
            #expect(!owner.isFull && isTakenThen)
            owner.settle()
            #expect(owner.durable == taken + 1)
            #expect(owner.disk.close(atMost: .seconds(30)))
            owner = try DiskOwner(path: path, segmentBytes: 1 << 20)
            owner.run { $0.open(effects: &$1) }
            owner.settle()
            #expect(owner.opening?.isClean == false && owner.records == taken + 1)
            #expect(owner.disk.close(atMost: .seconds(30)))
        }
    }
}

/// Stands in for the sidecar's event loop.
private struct DiskOwner {
    static let now = MonotonicTime(nanoseconds: 1_000_000_000)

    /// Outcomes on their way from the disk's thread.
    final class Mailbox: @unchecked Sendable {
        private let lock = NSCondition()
        private var outcomes: [DiskJobOutcome] = []

        func put(_ outcome: DiskJobOutcome) {
            lock.lock()
            outcomes.append(outcome)
            lock.signal()
            lock.unlock()
        }

        func take() -> DiskJobOutcome? {
            lock.lock()
            defer { lock.unlock() }
            let deadline = Date(timeIntervalSinceNow: 60)
            while outcomes.isEmpty { if !lock.wait(until: deadline) { return nil } }
            return outcomes.removeFirst()
        }
    }

    let disk: StateDiskThread
    let mailbox = Mailbox()
    var log: StateLog
    var waiting = 0
    var opening: StateLogOpenResult?
    var records: UInt64 = 0
    var durable: UInt64 = 0
    var isFull = false

    init(path: String, segmentBytes: Int) throws {
        let mailbox = mailbox
        disk = try StateDiskThread(directory: StateDirectory(path: path)) { outcome, _ in mailbox.put(outcome)
        }
        let group = StateGroupID([UInt8](repeating: 7, count: 16))!
        log = StateLog(configuration: StateLogConfiguration(group: group, segmentBytes: segmentBytes))
    }

    @discardableResult
    mutating func append(_ payload: [UInt8]) -> Bool {
        guard (try? log.appendRecord(payload, type: 1)) != nil else { return false }
        run { $0.flush(at: DiskOwner.now, effects: &$1) }
        return true
    }

    mutating func settle() {
        while waiting > 0, let outcome = mailbox.take() {
            waiting -= 1
            run { $0.handle(outcome, at: DiskOwner.now, effects: &$1) }
        }
    }

    mutating func run(_ input: (inout StateLog, inout [StateLogEffect]) -> Void) {
        var effects: [StateLogEffect] = []
        input(&log, &effects)
        for effect in effects {
            switch effect {
            case .perform(let job):
                waiting += 1
                disk.enqueue(job)
            case .opened(let opening): self.opening = opening
            case .record: records += 1
            case .durable(let through): durable = through
            case .full: isFull = true
            case .spaceReturned: isFull = false
            case .crash(let reason): Issue.record("\(reason)")
            case .refused(let refusal): Issue.record("\(refusal)")
            case .chunk, .forget, .snapshotWanted, .snapshotRoom, .snapshotDone, .snapshotFailed, .closed:
                break
            }
        }
    }
}
