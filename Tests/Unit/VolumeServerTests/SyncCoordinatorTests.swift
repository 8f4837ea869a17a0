import Primitives
import SeededInput
import Testing
import VolumeServerLogic
import Workloads

@Suite("When a sync returns")
struct SyncCoordinatorTests {
    /// A server with one volume, whose files on disk are written at once.
    private struct Server {
        static let copy = SyncedCopy(host: "b", session: 7)

        var coordinator = SyncCoordinator()
        var policy = VolumeSyncPolicy()
        var status: VolumeSyncStatus?
        var now = 0
        /// The journal as it was sent.
        var sent: [UInt8] = []

        init(_ mode: VolumeSyncMode, earlier: Set<SyncedCopy> = []) {
            policy.volumes["data"] = .init(mode)
            coordinator.track(
                "data", .init(mode), earlier: VolumeSyncStatus(.inSync, since: 0, copies: earlier), at: 0)
            refresh()
        }

        static func inSync(_ mode: VolumeSyncMode) -> Server {
            var server = Server(mode)
            server.connect()
            server.acknowledge(0)
            server.refresh()
            return server
        }

        mutating func connect(_ copy: SyncedCopy = copy) {
            _ = coordinator.openSession(for: copy.host, volumes: ["data"], newID: copy.session, at: now)
        }

        mutating func refresh(after milliseconds: Int = 0, isDiskWorking: Bool = true) {
            now += milliseconds
            let statuses = coordinator.unstoredStatuses(at: now, seconds: 1)
            if isDiskWorking { status = statuses["data"] ?? status }
            coordinator.update(written: isDiskWorking ? statuses : [:], policy: policy)
        }

        mutating func write(_ count: Int = 10) {
            coordinator.append(in: "data") {
                [.write(1, offset: 0, bytes: [UInt8](repeating: UInt8(count % 251), count: count))]
            }
            coordinator.flush { _, packet in
                sent += packet
                return true
            }
        }

        mutating func sync() -> SyncBarrier {
            write()
            return coordinator.barrierForSync(of: "data")
        }

        mutating func acknowledge(_ position: Int, hasSnapshot: Bool = true, session: UInt64 = copy.session) {
            coordinator.acknowledge(
                JournalAcknowledgement(position: position, hasSnapshot: hasSnapshot), in: session, at: now)
        }

        func isPassed(_ barrier: SyncBarrier) -> Bool { coordinator.isPassed(barrier, at: now) }
    }

    @Test("a sync waits for its last byte")
    func lastByte() {
        var server = Server.inSync(.on)
        let barrier = server.sync()
        server.acknowledge(server.sent.count - 1)
        #expect(
            !server.isPassed(barrier) && server.status?.phase == .inSync
                && server.status?.copies == [Server.copy])
        server.acknowledge(server.sent.count)
        #expect(server.isPassed(barrier))
    }

    @Test("syncs wait for a copy before it is listed, and it is listed only with all earlier writes")
    func joining() {
        var server = Server(.on)
        server.connect()
        server.acknowledge(0, hasSnapshot: false)
        let early = server.sync()
        let earlier = server.sent.count
        #expect(server.isPassed(early))
        server.acknowledge(0)
        let late = server.sync()
        server.refresh()
        #expect(!server.isPassed(late) && server.status?.phase == .catchingUp && server.status?.copies == [])
        server.acknowledge(earlier)
        server.refresh()
        #expect(!server.isPassed(late) && server.status?.phase == .inSync)
    }

    @Test(
        "a sync continues alone only once the status is stored, and the runner no longer vouches for the copy"
    )
    func alone() {
        var server = Server.inSync(.on)
        server.policy.volumes["data"]?.vouched = [Server.copy]
        let barrier = server.sync()
        server.refresh(after: SyncCoordinator.awayMilliseconds - 1)
        #expect(server.status?.phase == .inSync)
        var full = server
        full.policy.volumes["data"]?.vouched = []
        full.refresh(after: 1, isDiskWorking: false)
        #expect(!full.isPassed(barrier))
        server.refresh(after: 1)
        #expect(!server.isPassed(barrier) && server.status?.phase == .alone && server.status?.copies == [])
        server.policy.volumes["data"]?.vouched = []
        server.refresh()
        #expect(server.isPassed(barrier))
    }

    @Test("a copy that an earlier server listed stays listed until the first sync")
    func earlierServer() {
        var server = Server(.on, earlier: [Server.copy])
        #expect(server.status?.copies == [Server.copy])
        let barrier = server.coordinator.barrierForSync(of: "data")
        #expect(!server.isPassed(barrier))
        server.refresh()
        #expect(server.isPassed(barrier) && server.status?.copies == [])
    }

    @Test("under strict a sync waits until another copy is in sync, or the mode changes")
    func strict() {
        var server = Server.inSync(.strict)
        let barrier = server.sync()
        server.refresh(after: 1_000_000)
        #expect(
            !server.isPassed(barrier) && server.status?.phase == .writesWait
                && server.status?.copies == [Server.copy])
        var relaxed = server
        relaxed.policy.volumes["data"]?.mode = .on
        for _ in 0..<2 { relaxed.refresh() }
        #expect(relaxed.isPassed(barrier))

        let third = SyncedCopy(host: "c", session: 8)
        server.connect(third)
        server.acknowledge(0, hasSnapshot: false, session: 8)
        server.refresh()
        #expect(!server.isPassed(barrier))
        server.acknowledge(0, session: 8)
        server.refresh()
        #expect(server.isPassed(barrier) && server.status?.copies == [third])
    }

    @Test("a host that has lost what it acknowledged loses its session")
    func lostBytes() {
        var server = Server.inSync(.strict)
        server.write()
        server.acknowledge(server.sent.count)
        server.connect()
        server.acknowledge(0)
        server.refresh()
        #expect(!server.coordinator.hasSession(7) && server.status?.copies == [])
    }

    @Test("writes wait for a slow host, but not for one that is away, whose session ends at the limit")
    func limits() {
        var server = Server.inSync(.on)
        server.write(SyncCoordinator.windowBytes)
        #expect(server.coordinator.barrierForRoom(in: "data", at: server.now) != nil)
        server.refresh(after: SyncCoordinator.awayMilliseconds)
        #expect(server.coordinator.barrierForRoom(in: "data", at: server.now) == nil)
        server.coordinator.disconnect(7)
        for _ in 0..<6 { server.write(SyncCoordinator.windowBytes) }
        #expect(server.coordinator.hasSession(7))
        server.write(SyncCoordinator.windowBytes)
        #expect(!server.coordinator.hasSession(7))
    }

    @Test("a link that breaks anywhere resumes with the same bytes", arguments: 1...20 as ClosedRange<UInt64>)
    func resuming(seed: UInt64) {
        var numbers = SeededNumbers(state: seed)
        var (server, unbroken) = (Server.inSync(.on), Server.inSync(.on))
        var (ends, acknowledged) = ([0], 0)
        for _ in 0..<200 {
            let size = numbers.below(8) == 0 ? numbers.below(150_000) : numbers.below(300)
            server.write(size)
            unbroken.write(size)
            ends.append(unbroken.sent.count)
            acknowledged += numbers.below(server.sent.count - acknowledged + 1)
            server.acknowledge(acknowledged)
            guard numbers.below(10) == 0 else { continue }
            // The host keeps its whole entries.
            acknowledged = ends.last { $0 <= acknowledged } ?? 0
            server.sent.removeLast(server.sent.count - acknowledged)
            server.connect()
            server.acknowledge(acknowledged)
        }
        server.write()
        unbroken.write()
        #expect(server.sent == unbroken.sent)
    }
}

@Suite struct SyncFileMutationTests {
    @Test("no damaged status, policy or acknowledgement crashes its reader")
    func mutations() throws {
        var policy = VolumeSyncPolicy()
        let copies: Set<SyncedCopy> = [SyncedCopy(host: "b", session: 7)]
        policy.volumes["data"] = .init(.strict, vouched: copies)
        let properties: [Mutations.Property] = [
            (
                "sync-files",
                { bytes in
                    if let status = VolumeSyncStatus(file: bytes) {
                        precondition(VolumeSyncStatus(file: status.item.encoded()) == status)
                    }
                    if let policy = try? VolumeSyncPolicy(canonical: bytes) {
                        precondition((try? VolumeSyncPolicy(canonical: policy.encoded())) == policy)
                    }
                    guard let message = try? JournalAcknowledgement(canonical: bytes) else { return }
                    var coordinator = SyncCoordinator()
                    coordinator.track("data", .init(.on), earlier: nil, at: 0)
                    _ = coordinator.openSession(for: "b", volumes: ["data"], newID: 7, at: 0)
                    coordinator.append(in: "data") { [.write(1, offset: 0, bytes: [1, 2, 3])] }
                    coordinator.acknowledge(message, in: 7, at: 0)
                    coordinator.flush { _, packet in !packet.isEmpty }
                }
            )
        ]
        try Mutations.check(
            "sync-files", of: properties,
            from: [
                policy.encoded(), VolumeSyncStatus(.alone, since: 9, copies: copies).item.encoded(),
                JournalAcknowledgement(position: 5, hasSnapshot: true).encoded(),
            ])
    }
}
