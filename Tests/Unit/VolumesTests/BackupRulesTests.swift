import AgentLogic
import Placement
import Primitives
import Testing
import Workloads

@Suite("The newest backup, and the expired ones")
struct BackupRulesTests {
    private func lineages(_ id: UInt64, _ epoch: UInt64) -> [String: VolumeLineage] {
        id == 0
            ? [:] : ["p/data": VolumeLineage(id: id, point: VolumeVersion(epoch: epoch, number: 1, nonce: 1))]
    }

    /// A backup for each id and epoch, named by its position. The id 0 stands for 0.2.0, which writes no tag.
    private func repository(_ history: (UInt64, UInt64)...) -> BackupCatalog {
        var backups: [BackupCatalog.Backup] = []
        for (id, epoch) in history {
            let tags = BackupCatalog(backups).tagsForNewBackup(of: ["p/data"], lineages: lineages(id, epoch))
            backups.append(.init(id: "\(backups.count)", seconds: backups.count, tags: tags))
        }
        return BackupCatalog(backups)
    }

    private func expired(_ rules: BackupCatalog, _ id: UInt64, _ epoch: UInt64) -> [String] {
        rules.backupsToPrune(of: ["p/data"], lineages: lineages(id, epoch), keeping: 1).map(\.id)
    }

    @Test("a time chooses the newest data that was backed up until then, and an id any backup")
    func choices() {
        let rules = repository((7, 1), (7, 2), (7, 1), (7, 2))
        let choices: [BackupCatalog.BackupSelector] = [
            .time(-1), .time(0), .time(2), .time(9), .id("2"), .id("9"), .id(""),
        ]
        #expect(
            choices.map { rules.backup(of: "p/data", matching: $0)?.id } == [
                nil, "0", "1", "3", "2", nil, nil,
            ])
    }

    @Test("another group's backup is that of the same round, or else an earlier one")
    func round() {
        let rules = BackupCatalog([5, 86_405].map { .init(id: "\($0)", seconds: $0, tags: ["p/own"]) })
        let found = [-9_000, 0, 80_000, 86_400].map { rules.backup(of: "p/own", matching: .round($0))?.id }
        #expect(found == [nil, "5", "5", "86405"])
    }

    @Test("a project's volumes come from as few and as late backups as possible, and none from two")
    func wholeProject() {
        let tags = [["p/db"], ["p/web"], ["p/db", "p/web", "p/gone"], ["p/db", "p/web"], ["p/own"]]
        let rules = BackupCatalog(tags.enumerated().map { .init(id: "\($0)", seconds: $0, tags: $1) })
        let volumes = ["p/db", "p/web", "p/gone", "p/own"]
        #expect(rules.backupsToRestore(volumes, matching: .newest).map(\.backup.id) == ["4", "3"])
        #expect(rules.backupsToRestore(volumes, matching: .time(1)).map(\.backup.id) == ["1", "0"])
    }

    @Test("a former home's later backups neither count as the newest, nor push its successor's out")
    func formerHome() {
        let rules = repository((7, 1), (7, 2), (7, 1), (7, 1))
        #expect(
            rules.backupWithNewestData(of: "p/data")?.id == "1"
                && rules.mostRecentlyCreatedBackup(of: "p/data")?.id == "3")
        #expect(expired(rules, 7, 1) == ["0", "2"] && expired(rules, 7, 2) == ["0", "2", "3"])
    }

    @Test("data of a new domain is the newest despite its low epoch, and spares the former backups")
    func otherID() {
        let rules = repository((7, 5), (8, 0), (8, 0), (7, 5))
        #expect(rules.backupWithNewestData(of: "p/data")?.id == "2" && expired(rules, 8, 0) == ["1"])
    }

    @Test("backups of 0.2.0 go on in the tagged ones")
    func untagged() {
        #expect(repository((0, 0), (0, 0)).backupWithNewestData(of: "p/data")?.id == "1")
        let rules = repository((0, 0), (7, 1), (0, 0))
        #expect(rules.backupWithNewestData(of: "p/data")?.id == "2" && expired(rules, 7, 1) == ["0", "1"])
        #expect(expired(repository((0, 0), (7, 1), (8, 2)), 8, 2) == [])
    }

    @Test("a backup with a volume that has left the service stays, and a damaged tag counts as none")
    func otherVolumes() {
        let tags = [
            ["p/data", "p/old"], ["p/data", "lineage=data:7:18446744073709551615:1"],
            ["p/data", "lineage=data:7:1:1"],
        ]
        let rules = BackupCatalog(tags.enumerated().map { .init(id: "\($0)", seconds: $0, tags: $1) })
        #expect(expired(rules, 7, 1) == ["1"])
        #expect(
            rules.tagsForNewBackup(of: ["p/data"], lineages: lineages(8, 3)) == [
                "p/data", "lineage=data:8:2:3:1",
            ])
    }

    @Test(
        "a backup by a clock that was ahead is followed by the next one at once, and doesn't stay the newest")
    func fromTheFuture() {
        let ahead = BackupCatalog.Backup(
            id: "ahead", seconds: 9_000_000, tags: ["p/data", "lineage=data:7:1:1:1"])
        let tags = BackupCatalog([ahead]).tagsForNewBackup(of: ["p/data"], lineages: lineages(7, 1))
        let rules = BackupCatalog([.init(id: "right", seconds: 1_000, tags: tags), ahead])
        #expect(
            rules.backupWithNewestData(of: "p/data")?.id == "right"
                && rules.mostRecentlyCreatedBackup(of: "p/data")?.id == "right")
        #expect(expired(rules, 7, 1) == ["ahead"])

        func isOwed(made: UInt64, found: UInt64) -> Bool {
            var last = VolumeRecord.BackupStatus()
            (last.time, last.foundTime) = (made, found)
            return BackupCatalog.isBackupDue([BackupSettings()], after: last, at: WallTime(seconds: 1_000)) {
                _ in 0
            }
        }
        #expect(isOwed(made: 9_000_000, found: 0) && !isOwed(made: 990, found: 9_000_000))
    }

    @Test("data that comes back after an accept is the newest again")
    func formerID() {
        #expect(repository((7, 1), (8, 2), (7, 3), (8, 2)).backupWithNewestData(of: "p/data")?.id == "2")
    }
}
