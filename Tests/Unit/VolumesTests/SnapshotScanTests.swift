import CLinuxShims
import Foundation
import Glibc
import HostSupport
import Primitives
import SeededInput
import SystemIO
import Testing

@testable import Volumes

/// A scan that watches even a small volume, and trusts each change time at once, so that only its events find a change.
final class WatchedVolume {
    let scene: CopyScene
    private(set) var scan: SnapshotScan
    private let settings: SnapshotScan.Settings

    init(_ change: (inout SnapshotScan.Settings) -> Void = { _ in }) throws {
        var settings = SnapshotScan.Settings(watchedNodesMinimum: 0, settlingNanoseconds: 0)
        change(&settings)
        self.settings = settings
        scene = try CopyScene()
        scan = SnapshotScan(into: scene.snapshot, of: scene.roots, settings)
    }

    static var isWatchable: Bool {
        (try? DirectoryWatch.watchableMounts(of: ["/tmp"], in: MountTable.current())) != nil
    }

    subscript(name: String) -> String { "\(scene.volume)/\(name)" }

    func restart() { scan = SnapshotScan(into: scene.snapshot, of: scene.roots, settings) }

    /// Waits until the clock of change times has passed this moment.
    private func awaitTick() {
        var now = timespec()
        var coarse = timespec()
        clock_gettime(CLOCK_REALTIME, &now)
        while SnapshotScan.nanoseconds(coarse) < SnapshotScan.nanoseconds(now) + 2_000_000 {
            usleep(1_000)
            clock_gettime(CLOCK_REALTIME_COARSE, &coarse)
        }
    }

    @discardableResult
    func pass(_ pass: SnapshotScan.PassOptions = .init(open: [])) throws -> Bool {
        awaitTick()
        return try scan.runScanPass(pass)
    }

    /// Whether the saved snapshot is the one that a new scan takes of everything, and holds that content and nothing else.
    func isExact() throws -> Bool {
        try scan.saveSnapshot()
        let index = try SnapshotStore.readIndex(at: scene.snapshot + "/index")
        let other = "\(scene.top)/check"
        try? FileManager.default.removeItem(atPath: other)
        for part in ["/files", "/pages"] {
            try FileManager.default.createDirectory(atPath: other + part, withIntermediateDirectories: true)
        }
        let check = SnapshotScan(into: other, of: scene.roots)
        _ = try check.runScanPass(.init())
        try check.saveSnapshot()
        return check.tree.index.digest == scan.tree.index.digest
            && ["/files", "/pages"].allSatisfy {
                FileBytes.entryNames(inDirectory: other + $0)
                    == FileBytes.entryNames(inDirectory: scene.snapshot + $0)
            }
            && index.nodes.filter(\.value.isFile).keys.allSatisfy {
                FileBytes.read(SnapshotStore.contentFilePath(ofNode: $0, in: other))
                    == FileBytes.read(SnapshotStore.contentFilePath(ofNode: $0, in: scene.snapshot))
            }
    }

    func setAttribute(_ name: String) -> Bool { mesh_set_attribute(scene.volume, name, "1", 1) == 0 }

    func inode(_ name: String) -> UInt64 {
        var status = stat()
        stat(self[name], &status)
        return UInt64(status.st_ino)
    }
}

@Suite(
    "A scan that follows changes", .enabled(if: WatchedVolume.isWatchable, "/tmp doesn't report its changes"))
struct WatchedScanTests {
    /// Makes one random change among a few names, so that they often meet. Many fail, which changes nothing.
    ///
    /// - Parameter mayLink: a write through a hard link that comes and goes between two passes has no event under its file's name.
    private static func change(
        _ volume: String, _ outside: String, _ numbers: inout SeededNumbers, mayLink: Bool = true
    ) {
        func path() -> String {
            volume
                + (0...numbers.next() % 3).map { _ in ["/a", "/b", "/c"][Int(numbers.next() % 3)] }.joined()
        }
        let (one, other, number) = (path(), path(), numbers.next())
        switch number % 16 {
        case 0...3:
            let file = open(one, O_WRONLY | O_CREAT | O_NOFOLLOW, 0o600)
            guard file >= 0 else { return }
            let bytes = [UInt8(truncatingIfNeeded: number >> 8)]
            pwrite(file, bytes, 1, Int((number >> 16) % 70_000))
            close(file)
        case 4...6: mkdir(one, 0o700)
        case 7...8: rename(one, other)
        case 9: if mayLink { link(one, other) }
        case 10: try? FileManager.default.removeItem(atPath: one)
        case 11: symlink("nowhere-\(number % 5)", one)
        case 12: truncate(one, Int((number >> 16) % 70_000))
        case 13: chmod(one, 0o700 | mode_t((number >> 8) % 64))
        case 14: rename(one, outside)
        default: rename(outside, one)
        }
    }

    @Test(
        "after random changes an incremental scan gives the same snapshot as a full scan",
        arguments: UInt64(1)...4)
    func randomChanges(seed: UInt64) throws {
        let volume = try WatchedVolume()
        var numbers = SeededNumbers(state: seed)
        for round in 0..<60 {
            for _ in 0..<numbers.next() % 25 {
                Self.change(volume.scene.volume, volume.scene.top + "/outside", &numbers)
            }
            if round % 7 == 3 {
                #expect(throws: SnapshotScan.DeadlineExceeded.self) {
                    try volume.pass(.init(open: [], deadline: 0))
                }
            }
            try volume.pass()
            guard numbers.next() % 4 > 0 else { continue }
            try #require(try volume.isExact(), "round \(round)")
            #expect(try !volume.pass(), "round \(round)")
            #expect(try !volume.pass() && volume.scan.visits == 1, "round \(round)")
            if numbers.next() % 10 == 0 {
                if numbers.next() % 2 == 0 { try volume.scan.saveSnapshot() }
                volume.restart()
            }
        }
    }

    @Test("passes that run beside a writer, or out of time, leave the rest to the pass in the pause")
    func besideWriter() throws {
        let volume = try WatchedVolume { $0.settlingNanoseconds = 20_000_000 }
        let path = volume.scene.volume
        let outside = volume.scene.top + "/outside"
        for seed in UInt64(1)...15 {
            let end = DispatchSemaphore(value: 0)
            Thread.detachNewThread {
                var numbers = SeededNumbers(state: seed)
                for _ in 0..<1_000 { Self.change(path, outside, &numbers, mayLink: false) }
                end.signal()
            }
            var count = 0
            repeat {
                count += 1
                let deadline = count % 2 == 0 ? MonotonicTime.millisecondsExcludingSuspend() + 1 : nil
                do {
                    _ = try volume.scan.runScanPass(.init(open: [], deadline: deadline))
                } catch is SnapshotScan
                    .DeadlineExceeded
                {}
            } while end.wait(timeout: .now()) == .timedOut
            try volume.pass()
            try #require(try volume.isExact(), "seed \(seed)")
        }
    }

    private func filled(_ change: (inout SnapshotScan.Settings) -> Void = { _ in }) throws -> WatchedVolume {
        let volume = try WatchedVolume(change)
        for directory in ["a", "b"] {
            mkdir(volume[directory], 0o700)
            for number in 0..<50 { try volume.scene.write("\(directory)/\(number)", blocks: [], more: 10) }
        }
        try volume.pass()
        return volume
    }

    @Test("a changed file, or a renamed directory, costs a few visits")
    func fewVisits() throws {
        let volume = try filled()
        try volume.scene.write("a/7", blocks: [1])
        #expect(try volume.pass() && volume.scan.visits < 6)
        try volume.scene.write("a/8", blocks: [1])
        rename(volume["a"], volume["b/c"])
        #expect(try volume.pass() && volume.scan.visits < 12)
        #expect(try volume.isExact())
    }

    @Test("writes without an event are found: by a mapping, and to an open file that has lost its name")
    func silentWrites() throws {
        let volume = try filled()
        let file = open(volume["a/1"], O_RDWR | O_CLOEXEC)
        let memory = try #require(mmap(nil, 10, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0))
        close(file)
        for byte in UInt8(1)...2 {
            memory.storeBytes(of: byte, as: UInt8.self)
            #expect(try volume.pass(.init(mapped: [volume.inode("a/1")], open: [])) && volume.isExact())
        }
        memory.storeBytes(of: 3, as: UInt8.self)
        munmap(memory, 10)
        #expect(try volume.pass() && volume.isExact())

        link(volume["a/2"], volume["b/second"])
        let nameless = open(volume["b/second"], O_WRONLY | O_CLOEXEC)
        unlink(volume["b/second"])
        let written = try #require(OpenFiles.inodesOpenForWriting(by: [getpid()]))
        #expect(written.contains(volume.inode("a/2")))
        for _ in 0..<2 {
            #expect(FileBytes.write([1], to: nameless))
            #expect(try volume.pass(.init(open: [volume.inode("a/2")])) && volume.isExact())
        }
        #expect(FileBytes.write([1], to: nameless))
        close(nameless)
        #expect(try volume.pass() && volume.isExact() && volume.scan.visits < 6)
    }

    @Test(
        "a write through a link outside is found by a thorough pass, without the open files, and in due time")
    func outsideLink() throws {
        let passes: [(SnapshotScan.PassOptions, Int)] = [
            (.init(open: [], isThorough: true), 3_600_000), (.init(open: nil), 3_600_000),
            (.init(open: []), 0),
        ]
        for (pass, trust) in passes {
            let volume = try filled { $0.trustMilliseconds = trust }
            link(volume["a/1"], volume.scene.top + "/outside")
            try FileBytes.overwrite(volume.scene.top + "/outside", with: [1, 2])
            #expect(try volume.pass(pass) && volume.isExact())
        }
    }

    @Test("events that overflow the kernel's queue lead to a pass over everything")
    func overflow() throws {
        let volume = try filled()
        let limit = FileBytes.readText("/proc/sys/fs/inotify/max_queued_events").flatMap {
            Int($0.filter(\.isNumber))
        }
        let names = [volume["a/1"], volume["a/2"]]
        for number in 0...(try #require(limit)) { chmod(names[number % 2], 0o600) }
        try volume.scene.write("b/3", blocks: [1])
        #expect(try volume.pass() && volume.scan.visits > 100 && volume.isExact())
    }

    @Test(
        "with too few watches each pass visits everything, and the reason names the sysctl",
        arguments: [2, 3])
    func fewWatches(limit: Int) throws {
        let volume = try filled { $0.watchesMaximum = limit }
        try volume.scene.write("b/3", blocks: [1])
        #expect(try volume.pass() && volume.isExact())
        #expect(volume.scan.isWatching == (limit == 3) && (volume.scan.visits > 100) == (limit == 2))
        #expect((volume.scan.obstacle?.fix.contains("max_user_watches") == true) == (limit == 2))
    }

    @Test("a root that was replaced, or removed and made again, is read again")
    func replacedRoot() throws {
        let volume = try filled()
        rename(volume.scene.volume, volume.scene.top + "/former")
        for _ in 0..<2 {
            mkdir(volume.scene.volume, 0o700)
            try volume.scene.write("new", blocks: [1])
            #expect(try volume.pass() && volume.isExact())
            try FileManager.default.removeItem(atPath: volume.scene.volume)
        }
        #expect(throws: CommandError.self) { try volume.pass() }
    }
}

@Suite("The roots of a scan")
struct ScanRootTests {
    @Test("a new marker is neither a change nor content, and any other attribute of the root is both")
    func marker() throws {
        let volume = try WatchedVolume()
        try volume.pass()
        try volume.scan.saveSnapshot()
        let digest = volume.scan.tree.index.digest
        guard volume.setAttribute(SnapshotSourceVolume.marker) else {
            return print("SKIPPED: marker: /tmp has no extended attributes")
        }
        #expect(try !volume.pass() && volume.isExact() && volume.scan.tree.index.digest == digest)
        #expect(volume.setAttribute("user.other"))
        #expect(try volume.pass() && volume.isExact() && volume.scan.tree.index.digest != digest)
    }

    @Test("a root may be a file, or a link to a directory of another name")
    func kinds() throws {
        let volume = try WatchedVolume()
        rmdir(volume.scene.volume)
        for byte in UInt8(1)...2 {
            try FileBytes.overwrite(volume.scene.volume, with: [byte])
            #expect(try volume.pass() && volume.isExact() && volume.scan.tree.index.root.bytes == 1)
        }
        unlink(volume.scene.volume)
        mkdir(volume.scene.top + "/elsewhere", 0o700)
        symlink("elsewhere", volume.scene.volume)
        try volume.scene.write("table", blocks: [1])
        #expect(try volume.pass() && volume.isExact())
        let index = try SnapshotStore.readIndex(at: volume.scene.snapshot + "/index")
        #expect(index.volumes == ["data"] && index.entries.count == 2)
    }

    @Test("only local file systems are watched, and a new mount inside a volume is noticed")
    func mounts() throws {
        let disk = "1 0 8:1 / / rw - ext4 /dev/sda rw\n2 1 0:9 / /srv/share rw shared:1 - nfs4 nas:/ rw\n"
        func mounts(_ path: String, _ more: String = "") throws -> [MountTable.Entry] {
            try DirectoryWatch.watchableMounts(of: [path], in: MountTable.parse(Array((disk + more).utf8)))
        }
        for path in ["/srv/share", "/srv/share/data", "/srv"] {
            #expect(throws: DirectoryWatch.WatchError.self) { try mounts(path) }
        }
        let inside = "3 1 8:2 / /srv/shared/inside rw - xfs /dev/sdb rw\n"
        #expect(try mounts("/srv/shared") != mounts("/srv/shared", inside))
        #expect(try mounts("/data") == mounts("/data", inside))
    }
}

@Suite("Large files that keep changing")
struct BusyFileTests {
    @Test("files are cloned from two thirds of the pause on, and no pause is tried beyond twice its length")
    func forecast() {
        var forecast = SnapshotPauseEstimator(limit: 900)
        forecast.recordReadTime(1, named: Array("log".utf8), on: 1, took: 44)
        forecast.recordReadTime(2, named: Array("table".utf8), on: 1, took: 555)
        #expect(forecast.slowFilesToClone(onDevice: 1).isEmpty)
        forecast.recordReadTime(2, named: Array("table".utf8), on: 1, took: 556)
        #expect(
            forecast.slowFilesToClone(onDevice: 1) == [2] && forecast.slowFilesToClone(onDevice: 2).isEmpty
                && forecast.slowFilesToClone(onDevice: nil).isEmpty)
        forecast.recordReadTime(3, named: Array("ibdata".utf8), on: 1, took: 1_200)
        #expect(forecast.pauseTooLongError(cloning: []) == nil)
        forecast.recordReadTime(1, named: Array("log".utf8), on: 1, took: 45)
        #expect(forecast.pauseTooLongError(cloning: [])?.what.contains("ibdata") == true)
        #expect(
            forecast.slowFilesToClone(onDevice: 1) == [1, 2, 3]
                && forecast.pauseTooLongError(cloning: [3]) == nil)
    }

    @Test(
        "a clone shows the file as it was in the pause, and without clones the file is named",
        arguments: [true, false])
    func clones(canClone: Bool) throws {
        let volume = try WatchedVolume { settings in
            settings.watchedNodesMinimum = .max
            // Every read takes too long, and every file keeps changing.
            settings.pauseMilliseconds = { _ in 0 }
            settings.settlingNanoseconds = 1 << 50
            settings.makeClone = { source, target in
                canClone
                    && FileBytes.read(source, upTo: 1 << 30).map { FileBytes.write($0, to: target) } == true
            }
        }
        let blocks = [UInt8](repeating: 1, count: 1_000)
        try volume.scene.write("table", blocks: blocks)
        try volume.pass()
        #expect((volume.scan.overrunError?.what.contains("table") == true) == !canClone)
        try volume.scene.write("table", blocks: [2, 3])
        let paused = FileBytes.read(volume["table"])
        try volume.pass(.init(deadline: .max))
        let copy = SnapshotStore.contentFilePath(ofNode: volume.inode("table"), in: volume.scene.snapshot)
        #expect((FileBytes.read(copy) == paused) == !canClone)
        try volume.scene.write("table", blocks: [4])
        try volume.scan.saveSnapshot()
        #expect(FileBytes.read(copy) == paused)
        try volume.pass()
        #expect(
            try volume.isExact()
                && !FileBytes.entryNames(inDirectory: volume.scene.snapshot).contains("clone"))
    }
}
