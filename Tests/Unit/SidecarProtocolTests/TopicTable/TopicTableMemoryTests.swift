import Identity
import NodeLogic
import Primitives
import SidecarProtocol
import Testing

@Suite("What a topic table remembers")
struct TopicTableMemoryTests {
    @Test("tombstones outlive the node, with the incarnation that they were of")
    func restores() throws {
        var first = try TopicTableFixture()
        let web = first.connect(1)
        let registration = try first.registration(incarnation: 2)
        first.send(.register(registration), from: web)
        let saved = first.handle(.processEnded(web)).persisted
        #expect(saved.map(\.incarnation) == [2])

        var second = try TopicTableFixture()
        second.handle(.saved(saved))
        #expect(second.table.status.tombstones == 1)
        let client = second.connect(1)
        let again = second.connect(2)
        let older = second.connect(3)
        #expect(
            second.send(.subscribe(try second.topic("web")), from: client).messages(to: client)
                == [.tombstone(registration.tombstone)])
        #expect(second.send(.register(registration), from: again).refusals.count == 1)
        let outdated = try second.registration(incarnation: 1)
        #expect(second.send(.register(outdated), from: older).refusals.count == 1)
        let replacement = try second.registration(incarnation: 3)
        #expect(second.send(.register(replacement), from: again).refusals == [])
    }

    @Test("a saved tombstone that can't be verified is left out")
    func restoresOnlyWhatVerifies() throws {
        var first = try TopicTableFixture()
        let web = first.connect(1)
        first.send(.register(try first.registration()), from: web)
        var saved = first.handle(.processEnded(web)).persisted
        saved[0].tombstone?.bytes = try first.registration(seed: 2).tombstone
        var second = try TopicTableFixture()
        second.handle(.saved(saved))
        #expect(second.table.status.tombstones == 0)
    }

    @Test("a tombstone is forgotten after the announcement's lifetime, and a certificate after it expires")
    func forgets() throws {
        var fixture = try TopicTableFixture()
        let web = fixture.connect(1)
        fixture.send(.register(try fixture.registration()), from: web)
        fixture.handle(.processEnded(web))
        _ = fixture.advance(.milliseconds(Limits.announcementLife.milliseconds - 1))
        #expect(fixture.table.status.tombstones == 1)
        _ = fixture.advance(Limits.nodeForgettingDuration)
        #expect(fixture.table.status.tombstones == 0)
        #expect(fixture.table.status.certificates == 1)
        _ = fixture.advance(Limits.leafLifetime + Limits.peerClockSkew)
        #expect(fixture.table.status.certificates == 0)
    }

    @Test("saved bytes that are damaged end the list where the damage is, and are never a trap")
    func damagedFile() throws {
        var fixture = try TopicTableFixture()
        var bytes: [UInt8] = []
        for seed in 1...2 as ClosedRange<UInt8> {
            let client = fixture.connect(UInt64(seed))
            fixture.send(.register(try fixture.registration("w\(seed)", seed: seed)), from: client)
            bytes += fixture.handle(.processEnded(client)).persistedBytes
        }
        #expect(
            try ExitedInstanceRecord.decodeList(bytes).memories.count == 2
                && ExitedInstanceRecord.decodeList(bytes).isWhole)
        for index in bytes.indices {
            let cut = try ExitedInstanceRecord.decodeList(Array(bytes[..<index]))
            #expect(cut.memories.count == (index < bytes.count / 2 ? 0 : 1))
            var changed = bytes
            changed[index] ^= 0x41
            _ = try? ExitedInstanceRecord.decodeList(changed)
        }
    }

    @Test("a saved file of version 0.1.0 is read, and its old instances don't block new registrations")
    func formerFile() throws {
        var first = try TopicTableFixture()
        let registration = try first.registration()
        let end = UInt64(clamping: (first.now.wall + Limits.leafLifetime).milliseconds)
        let past = (0..<40 as Range<UInt8>).map { number in
            CBOR.array([.bytes([UInt8](repeating: 100 + number, count: 16)), .unsigned(1), .unsigned(end)])
        }
        let web = CBOR.array([
            .bytes(TrustFixture.instance(1).bytes), .unsigned(1), .unsigned(end),
            .bytes(registration.tombstone),
            .bytes(registration.leaf), .bytes(registration.issuer),
        ])
        let file = CBOR.array([.unsigned(1), web] + past).encoded()
        var capacity = NodeCapacity()
        capacity.instances = 41
        first = try TopicTableFixture(capacity: capacity)
        let saved = try ExitedInstanceRecord.decodeList(file)
        #expect(saved.memories.count == 41 && saved.isWhole)
        first.handle(.saved(saved.memories))
        #expect(first.table.status.tombstones == 1)
        let client = first.connect(1)
        #expect(first.send(.register(try first.registration("db", seed: 2)), from: client).refusals == [])
        #expect(first.table.status.announcements == 1)
        #expect(throws: CBORError.self) { try ExitedInstanceRecord.decodeList(Array(file.dropLast())) }
    }

    /// As a loop of launches makes them: each another instance.
    private func launch(
        _ number: Int, serves: Bool, in fixture: inout TopicTableFixture
    ) throws -> (refusals: [String], written: Int) {
        let keys = TrustFixture.signing(1)
        var contents = try fixture.trust.leafContents("job", seed: 1)
        let id = (0..<16).map { UInt8(truncatingIfNeeded: number >> (8 * $0)) }
        contents.instance = InstanceID(id)
        if !serves { contents.topics = [] }
        let leaf = try contents.signed(by: fixture.trust.issuerKeys)
        let announcement = fixture.announcement(on: try fixture.topic("job"), leaf, 1, 1)
        let client = fixture.connect(UInt64(number) + 1)
        let effects = fixture.send(
            .register(
                NodeRegistration(
                    announcements: serves ? [try announcement.signed(by: keys)] : [], leaf: leaf.encoded,
                    issuer: fixture.trust.issuer.encoded,
                    tombstone: Tombstone(certificate: leaf, incarnation: 1, sequence: 1).signed(by: keys),
                    instanceDirectory: "/run/job", launcherProcessID: 1)), from: client)
        fixture.handle(.disconnected(client))
        return (effects.refusals, fixture.handle(.processEnded(client)).persistedBytes.count)
    }

    @Test("instances that announce nothing leave nothing, in memory or on the disk")
    func namelessLeaveNothing() throws {
        var fixture = try TopicTableFixture()
        for number in 0..<500 {
            let (refusals, written) = try launch(number, serves: false, in: &fixture)
            #expect(refusals == [] && written == 0)
        }
        let status = fixture.table.status
        #expect(status.tombstones == 0 && status.certificates == 0 && status.registrations == 0)
        #expect(fixture.table.encodedInstanceRecords(at: fixture.now).isEmpty)
    }

    @Test("services that have ended give way to those that start, and each end costs the disk the same")
    func pastGivesWay() throws {
        var capacity = NodeCapacity()
        capacity.instances = 50
        capacity.certificates = 50
        var fixture = try TopicTableFixture(capacity: capacity)
        var written: Set<Int> = []
        for number in 0..<500 {
            let (refusals, count) = try launch(number, serves: true, in: &fixture)
            #expect(refusals == [])
            written.insert(count)
        }
        #expect(written.max()! - written.min()! < 10, "\(written)")
        #expect(fixture.table.status.tombstones <= 50)
        let web = fixture.connect(1000)
        #expect(fixture.send(.register(try fixture.registration()), from: web).refusals == [])
        #expect(fixture.table.status.announcements == 1)
    }

    @Test("an instance that doesn't come back has left after 3 s; one that does hasn't")
    func departs() throws {
        var fixture = try TopicTableFixture()
        let web = fixture.connect(1)
        let instance = TrustFixture.instance(1)
        let came = fixture.send(.register(try fixture.registration()), from: web)
        #expect(came.contains(.instanceCame(instance, directory: "/run/instance", launcher: 77)))
        fixture.handle(.disconnected(web))
        fixture.handle(.processEnded(web))
        #expect(!fixture.table.isIdle)
        let replacement = fixture.connect(2)
        fixture.send(.register(try fixture.registration(incarnation: 2)), from: replacement)
        #expect(fixture.advance(Limits.instanceReturnDelay) == [])
        fixture.handle(.disconnected(replacement))
        fixture.handle(.processEnded(replacement))
        #expect(fixture.advance(.milliseconds(Limits.instanceReturnDelay.milliseconds - 1)) == [])
        #expect(
            fixture.advance(.milliseconds(1))
                == [.instanceLeft(instance, directory: "/run/instance")])
        #expect(fixture.table.isIdle)
    }

    @Test("a new trust bundle keeps what is known of incarnations")
    func changesTrust() throws {
        var fixture = try TopicTableFixture()
        let web = fixture.connect(1)
        fixture.send(.register(try fixture.registration(incarnation: 4)), from: web)
        fixture.handle(.trust(fixture.trust.bundle, fixture.trust.discoveryKey))
        let other = fixture.connect(2)
        #expect(
            fixture.send(.register(try fixture.registration(incarnation: 3)), from: other).refusals.count == 1
        )
        #expect(
            fixture.send(.renew(try fixture.registration(incarnation: 4, sequence: 2)), from: web).refusals
                == [])
    }
}
