import Identity
import Orders
import Placement
import Primitives
import Testing
import Workloads

@Suite("A host's journal")
struct JournalTests {
    static let begin = WallTime(seconds: 1_800_000_000)

    static func entry(
        _ name: String, _ text: String, _ kind: HistoryEntry.Kind = .end, output: String = "",
        after seconds: Int
    ) -> HistoryEntry {
        HistoryEntry(kind, name, text, output: output, at: begin + .seconds(UInt64(seconds)))
    }

    private func all(_ journal: HistoryJournal) -> [HistoryEntry] {
        journal.pages.values.joined().sorted { $0.time < $1.time }
    }

    @Test("a crash loop is counted from its third end on, until a change or a long pause")
    func repetitions() {
        var journal = HistoryJournal()
        for round in 0..<100 {
            journal.add(Self.entry("a/web", "started", .start, after: round * 60))
            journal.add(Self.entry("a/web", "ended", output: "try \(round)", after: round * 60))
        }
        let ends = all(journal).filter { $0.kind == "end" }
        #expect(all(journal).count == 6 && ends.map(\.count) == [1, 1, 98] && ends.last?.output == "try 99")
        journal.add(Self.entry("a/web", "changed", .change, after: 6_000))
        journal.add(Self.entry("a/web", "ended", after: 6_001))
        for night in 1...5 { journal.add(Self.entry("a/web", "ended", after: night * 86_400)) }
        #expect(all(journal).count == 13)
    }

    @Test("a noisy workload stays within the size, and takes nothing from the others")
    func size() {
        var journal = HistoryJournal(seed: 77)
        journal.add(Self.entry("a/db", "ended at night", after: 0))
        let long = String(repeating: "x", count: Limits.historyTextBytesMaximum + 1)
        for round in 1...600 {
            journal.add(Self.entry("a/web", "\(round)" + long, output: long, after: round))
        }
        #expect(journal.pages.count == Limits.historyPagesMaximum)
        #expect(
            journal.pages.values.allSatisfy {
                HistoryJournalPage($0).encoded().count <= Limits.historyPageBytesMaximum
            })
        let kept = all(journal)
        #expect(kept.count < 601 && kept.first?.name == "a/db" && kept.last?.text.hasPrefix("600x") == true)
        #expect(kept.last?.output.utf8.count == Limits.historyTextBytesMaximum)
    }

    @Test("entries of more than five weeks ago make room before the journal grows")
    func age() {
        var journal = HistoryJournal()
        for hour in stride(from: 0, to: 24 * 200, by: 6) {
            journal.add(Self.entry("a/web", "ended", after: hour * 3_600))
        }
        #expect(journal.pages.count <= 2 && all(journal).count >= 35 * 4)
    }

    @Test("a host that was installed again takes its former entries over once")
    func absorption() {
        var journal = HistoryJournal()
        journal.add(Self.entry("a/web", "new", after: 9))
        for _ in 0..<2 { journal.importEntries([Self.entry("a/web", "old", after: 1)], fromPage: 5) }
        #expect(all(journal).map(\.text) == ["old", "new"])
    }

    @Test("the last output in a shared history page can be decrypted only by its readers")
    func seal() throws {
        let readers = (1...3).map {
            SealedDataDecryptionKey(of: SigningKeyPair(seed: [UInt8](repeating: $0, count: 32)))
        }
        let entries = [Self.entry("a/web", "ended", output: "hunter2", after: 0)]
        let bytes = HistoryJournalPage(entries)
            .encryptedForPublishing(
                by: 1, for: readers[..<2].map(\.publicKey), seed: [UInt8](repeating: 9, count: 32)
            )
            .encoded()
        #expect(!String(decoding: bytes, as: UTF8.self).contains("hunter2"))
        for (reader, output) in zip(readers, ["hunter2", "hunter2", ""]) {
            var page = try #require(HistoryJournalPage(canonical: bytes))
            page.decryptEntryOutputs(with: reader)
            #expect(page.entries.map(\.output) == [output] && page.isSealed == output.isEmpty)
        }
    }

    @Test("keys that lead out of the history's directory name no page")
    func keys() {
        #expect(
            HistoryJournalPage.hostAndPageNumber(fromKey: HistoryJournalPage.storeKey(host: "b", page: 127))?
                .number == 127)
        for key in [
            "history:../1", "history:b/128", "history:b/-1", "history:/1", "history:b/1/2", "sheet:b/1",
        ] {
            #expect(HistoryJournalPage.hostAndPageNumber(fromKey: key) == nil, "\(key)")
        }
    }

    @Test("an order's entry names the change and its author, and no value")
    func orders() throws {
        var spec = WorkloadSpec(
            workload: try WorkloadName(namespace: "a", name: "web"), configuration: [], source: "/f",
            directory: "/")
        spec.compiled = WorkloadConfiguration(workload: spec.workload).encoded()
        let first = PlacementOrder(
            domain: nil, issuedAt: Self.begin, subject: .run(spec, isStopped: false, turn: 0))
        func text(_ subject: PlacementOrder.DeploymentAction) -> String? {
            let order = PlacementOrder(domain: nil, issuedAt: Self.begin, subject: subject)
            return HistoryEntry(order, after: first, by: "ann", with: "mesh apply", at: Self.begin)?.text
        }
        #expect(text(first.subject) == nil)
        #expect(text(.run(spec, isStopped: true, turn: 0)) == "stopped by ann (mesh apply)")
        spec.environment = ["KEY=hunter2"]
        spec.placement.count = .number(3)
        #expect(
            text(.run(spec, isStopped: false, turn: 0))
                == "changed by ann (mesh apply): instances 1 → 3, its variables")
    }
}
