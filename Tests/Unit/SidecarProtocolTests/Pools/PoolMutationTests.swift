import Primitives
import SeededInput
import Testing

@testable import Identity
@testable import SidecarProtocol
@testable import Workloads

@Suite struct PoolMutationTests {
    /// A parser's property, with the valid inputs from which its mutations start.
    private struct Target: Sendable {
        let seeds: [[UInt8]]
        /// Returns whether the parser has accepted the bytes. Ends the process if a property doesn't hold.
        let check: @Sendable ([UInt8]) -> Bool

        init(_ seeds: [[UInt8]], check: @escaping @Sendable ([UInt8]) -> Bool) {
            (self.seeds, self.check) = (seeds, check)
        }

        /// For a format whose values survive being written and read again.
        init<Value: Equatable & Sendable>(
            _ values: [Value], write: @escaping @Sendable (Value) -> [UInt8],
            read: @escaping @Sendable ([UInt8]) throws -> Value
        ) {
            self.init(values.map(write)) { bytes in
                guard let value = try? read(bytes) else { return false }
                precondition((try? read(write(value))) == value)
                return true
            }
        }
    }

    private static func formats(_ record: PoolRecord, _ pool: PoolIntroduction, _ sent: CertifiedMessage)
        -> [String: Target]
    {
        let name: WorkloadName = peer("shop/web").nameInPool
        let bodies: [PoolMessage.Body] = [
            .follow, .offer([1, .max]), .request([2]), .part(.policy, total: 9, offset: 3, [1, 2]), .missing,
            .subscribe(name),
            .unsubscribe(name), .holds(record.contact.receipt), .contact(record.contact),
            .detours([PoolNetwork.endpoint(1)]),
        ]
        let answers: [PoolLinkAnswer] = [
            .introduced(pool), .linked(record.link.id, key: record.anchor.key), .refused("no"),
        ]
        return [
            "message": Target(
                bodies.map { NodeMessage.pool(PoolMessage(record.link.id, $0)) }, write: { $0.encoded() },
                read: { try NodeMessage(canonical: $0) }),
            "link": Target(
                [record.link], write: { $0.item.encoded() }, read: { try PoolLink(CBOR(canonical: $0)) }),
            "anchor": Target(
                [record.anchor], write: { $0.encoded() }, read: { try PoolAnchor(canonical: $0) }),
            "certified": Target(
                [sent], write: { $0.encoded() }, read: { try CertifiedMessage(canonical: $0) }),
            "request": Target(
                [PoolLinkRequest(pool, isConfirmed: true)], write: { $0.encoded() },
                read: { try PoolLinkRequest(canonical: $0) }),
            "answer": Target(answers, write: { $0.encoded() }, read: { try PoolLinkAnswer(canonical: $0) }),
            "contact": Target([record.contact.item.encoded()]) { bytes in
                guard let report = try? PoolContact(CBOR(canonical: bytes)) else { return false }
                var contact: PoolContact = record.contact
                _ = contact.merge(report, at: TestPool.now)
                precondition(
                    !contact.merge(report, at: TestPool.now)
                        && contact.time! <= TestPool.now + Limits.peerClockSkew)
                return true
            },
        ]
    }

    private static func targets() throws -> [String: Target] {
        let (hq, eu) = try (TestPool("hq", seed: 1), TestPool("eu", seed: 2))
        try hq.link(to: eu)
        let before: PoolRecord = hq.records[eu.name]!
        try eu.admitManager()
        try eu.changePolicy {
            $0.locks = [PolicyLock(peers: peers("hq/*/*"), until: TestPool.now, reason: "")]
            $0.rules = [poolRule(.allow, from: "hq/shop/*", to: "*/*")]
        }
        try hq.hear(eu)
        let host = PoolDocument(
            .host, try eu.credential(nil).announcement(at: [PoolNetwork.endpoint(1)]).encoded())
        let instance: CertifiedMessage = try eu.credential("shop/web").announcement(at: [
            PoolNetwork.endpoint(1)
        ])
        var record: PoolRecord = hq.records[eu.name]!
        _ = try record.accept(host, at: TestPool.now)
        (record.contact.time, record.contact.clockAhead) = (TestPool.now, -5)
        let (link, trust) = (record.link, record.trust)
        let documents: [PoolDocument] = eu.documents(for: hq) + [host]
        return formats(record, eu.introduction, instance).merging([
            "record": Target([record.encoded()]) { bytes in
                guard let read = try? PoolRecord(link, saved: bytes) else { return false }
                precondition(Set(read.trust.documents.map(\.id)).isSubset(of: trust.documents.map(\.id)))
                return true
            },
            // No changed document adds a root, a policy or a host that the pool hasn't signed.
            "document": Target(documents.map { [UInt8($0.kind.rawValue)] + $0.bytes }) { [record] bytes in
                var changed: PoolRecord = before
                guard let kind = bytes.first.flatMap({ PoolDocument.Kind(rawValue: UInt64($0)) }),
                    case .accepted? = try? changed.accept(
                        PoolDocument(kind, Array(bytes.dropFirst())), at: TestPool.now)
                else { return false }
                precondition(
                    Set(changed.documents.map(\.id)).isSubset(
                        of: (before.documents + record.documents).map(\.id)))
                return true
            },
            "instance": Target([instance.encoded()]) { bytes in
                guard let sent = try? CertifiedMessage(canonical: bytes),
                    (try? trust.verifyInstance(sent, at: TestPool.now)) != nil
                else { return false }
                precondition(
                    [sent.leaf, sent.issuer, sent.message] == [
                        instance.leaf, instance.issuer, instance.message,
                    ])
                return true
            },
            "policy": Target([eu.policies[0].document.encodedBody()]) { bytes in
                guard let document = try? PolicyDocument(body: bytes) else { return false }
                precondition(document.encodedBody() == bytes)
                _ = (document.problems, CompiledPolicy(document, head: PolicyFixture.head))
                return true
            },
        ]) { first, _ in first }
    }

    @Test(
        "no mutation of a message or a file about a linked pool breaks a property of its parser",
        arguments: [
            "message", "link", "anchor", "certified", "request", "answer", "contact", "record", "document",
            "instance", "policy",
        ])
    func mutations(name: String) throws {
        let target: Target = try #require(try Self.targets()[name])
        #expect(target.seeds.allSatisfy(target.check))
        // These inputs are the longest, and each has several signatures to verify.
        let rounds: Int =
            ["record", "document", "instance", "anchor"].contains(name)
            ? Mutations.rounds / 10 : Mutations.rounds / 3
        let property: @Sendable ([UInt8]) -> Void = { _ = target.check($0) }
        try Mutations.check(name, of: [(name, property)], from: target.seeds, rounds: rounds)
    }
}
