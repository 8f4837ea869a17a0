import SeededInput
import Testing
import VolumeServerLogic

@Suite("The volume server's part in snapshots")
struct VolumeObserversTests {
    private static let (db, files) = (FUSEName("db".utf8CString), FUSEName("files".utf8CString))

    @Test("the reported ranges cover each change, and no block that wasn't touched", arguments: 1...10)
    func coverage(seed: UInt64) throws {
        var numbers = SeededNumbers(state: seed)
        var changes = ChangedRanges()
        var (touched, reported): (Set<[Int]>, Set<[Int]>) = ([], [])
        func blocks(_ range: ChangedRange) -> [[Int]] {
            (range.bytes.lowerBound >> 15...(range.bytes.upperBound - 1) >> 15).map {
                [Int(range.inode), $0]
            }
        }
        for _ in 0..<200 {
            let offset = numbers.below(40 << 20)
            let range = ChangedRange(
                inode: UInt64(numbers.below(3)),
                bytes: offset..<offset + 1 + numbers.below(1 << numbers.below(23)))
            changes.insert(range)
            touched.formUnion(blocks(range))
        }
        while case let page = try #require(changes.take(about: 5) as [ChangedRange]?), !page.isEmpty {
            #expect(page.count < 5 + 32)
            reported.formUnion(page.flatMap(blocks))
        }
        #expect(reported == touched)
    }

    @Test("a truncation, and a change at the largest offset, extend to the end of the file")
    func tails() {
        var changes = ChangedRanges()
        for bytes in [(Int.max - 1)..<Int.max, 500..<Int.max, 900..<Int.max] {
            changes.insert(ChangedRange(inode: 4, bytes: bytes))
        }
        #expect(changes.take(about: 10) == [ChangedRange(inode: 4, bytes: 500..<Int.max)])
    }

    @Test(
        "one change past the limit reports that anything may have changed, and collecting then starts again")
    func overflow() {
        for extra in 0...1 {
            var changes = ChangedRanges()
            for inode in 0..<ChangedRanges.entriesMaximum + extra {
                changes.insert(ChangedRange(inode: UInt64(inode), bytes: 0..<1))
            }
            #expect(changes.take(about: .max)?.count == (extra == 0 ? ChangedRanges.entriesMaximum : nil))
            #expect(changes.take(about: .max) == [])
        }
    }

    @Test("the largest page of changes fits into a message")
    func pageSize() {
        let range = ChangedRange(inode: .max, bytes: (Int.max - 1)..<Int.max)
        let page = VolumeServerMessage.changes(
            Array(repeating: range, count: VolumeServerMessage.rangesPerPage + 31))
        #expect((try? VolumeServerMessage(canonical: page.encoded())) == page)
    }

    @Test("a freeze holds back only its own volumes, and a request waits for every freeze of its volume")
    func freezes() {
        var observers = VolumeObservers()
        func park(_ byte: UInt8, _ volume: FUSEName?) -> Bool {
            [byte].withUnsafeBytes { observers.parkIfFrozen($0, inVolume: volume) }
        }
        for id: Int32 in [1, 2] { observers.add(id, volumes: ["db"]) }
        #expect(!park(1, Self.db))
        for id: Int32 in [1, 2] { observers.freeze(id) }
        #expect(park(2, Self.db) && !park(3, Self.files) && park(4, nil))
        #expect(observers.thaw(1) == [[2], [4]])
        #expect(park(2, Self.db))
        #expect(observers.thaw(2) == [[2]])
        #expect(!park(2, Self.db))
    }
}
