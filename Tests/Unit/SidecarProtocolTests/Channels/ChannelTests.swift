import Primitives
import SeededInput
import Testing

@testable import Identity
@testable import SidecarProtocol
@testable import Workloads

/// The channel messages between two sidecars, and the queue for a slow one.
@Suite struct ChannelTests {
    private func bytes(_ text: String) -> [UInt8] { Array(text.utf8) }

    private func rule(_ text: String) throws(ConfigurationError) -> ChannelRule {
        try ChannelRule(parsing: text, namespace: "shop", trustDomain: nil)
    }

    @Test("an entry names channels, and behind the last @ a workload")
    func rules() throws {
        let web = try WorkloadName(namespace: "shop", name: "web")
        let billing = try WorkloadName(namespace: "bank", name: "billing")
        let all = try rule("orders.*")
        #expect(all == (try rule("orders.*@*")) && all.spelling == "orders.*")
        #expect(all.applies(toPeer: try WorkloadName(namespace: "shop", name: "db"), ownWorkload: web))
        #expect(
            !all.applies(toPeer: web, ownWorkload: web) && !all.applies(toPeer: billing, ownWorkload: web))
        let one = try rule("a@b@bank/billing")
        #expect(one.channels == "a@b" && one.applies(toPeer: billing, ownWorkload: web))
        for wrong in ["", "@web", "orders@", "orders@Not A Name"] {
            #expect(throws: ConfigurationError.self) { try rule(wrong) }
        }
        let longest = String(repeating: "c", count: Limits.channelPatternBytesMaximum)
        #expect(try rule(longest).channels == longest)
        #expect(throws: ConfigurationError.self) { try rule(longest + "c") }
    }

    @Test("two rules with another first part have no channel in common")
    func firstParts() throws {
        #expect(try rule("orders.*").literalPrefix == bytes("orders."))
        #expect(try rule("orders.new").literalPrefix == bytes("orders."))
        #expect(try rule("orders").literalPrefix == bytes("orders"))
        for open in ["*", "ord*", "o?ders.new", "[ab].c"] { #expect(try rule(open).literalPrefix == nil) }
    }

    @Test("frames are read however they are cut")
    func frames() throws {
        let frames: [ChannelFrame] = [
            .interest([bytes("orders.*"), bytes("a")]), .message(channel: bytes("a"), text: []),
            .missed(7), .message(channel: [], text: bytes("text")), .interest([]),
        ]
        var whole: [UInt8] = []
        for frame in frames { frame.append(to: &whole) }
        for size in [1, 3, whole.count] {
            var reader = ChannelFrameReader()
            var read: [ChannelFrame] = []
            for start in stride(from: 0, to: whole.count, by: size) {
                whole[start..<min(start + size, whole.count)].withUnsafeBytes { reader.append($0) }
                while let frame = try reader.next() { read.append(frame) }
            }
            #expect(read == frames)
        }
    }

    @Test("no damage to what a peer says of channels ends its reader")
    func mutations() throws {
        var seed: [UInt8] = []
        for frame: ChannelFrame in [
            .interest([bytes("orders.*")]), .message(channel: bytes("orders.new"), text: bytes("1")),
            .missed(3),
        ] { frame.append(to: &seed) }
        let property: Mutations.Property = (
            "channel-frames",
            { bytes in
                var reader = ChannelFrameReader()
                bytes.withUnsafeBytes { reader.append($0) }
                while let frame = try? reader.next() {
                    var again: [UInt8] = []
                    frame.append(to: &again)
                    precondition(again.count <= bytes.count)
                }
            }
        )
        try Mutations.check("channel-frames", of: [property], from: [seed])
    }

    @Test("a slow subscriber misses what has no room, hears where, and nothing out of order")
    func slow() throws {
        var sender = PubSubMessageSender(permitted: ["orders.*"])
        var receiver = PubSubMessageReceiver(wanted: ["orders.*"])
        let text = [UInt8](repeating: 1, count: 100_000)
        #expect(sender.enqueueIfPermittedAndSubscribed(text, to: bytes("other")) == .unwanted)
        for number in 0..<20 {
            _ = sender.enqueueIfPermittedAndSubscribed(text + [UInt8(number)], to: bytes("orders.new"))
        }
        #expect(sender.missed > 0 && sender.sent + sender.missed == 20)
        #expect(sender.waitingByteCount <= Limits.channelQueueBytesMaximum + 64)
        var heard: [UInt8] = []
        while let piece = sender.takeOutput() {
            heard += try piece.withUnsafeBytes { try receiver.receive($0) }.compactMap(\.text.last)
        }
        #expect(heard == (0..<UInt8(sender.sent)).map { $0 })
        #expect(receiver.received == sender.sent && receiver.missed == sender.missed)
        #expect(sender.enqueueIfPermittedAndSubscribed(text, to: bytes("orders.new")) == .queued)
    }

    @Test("the longest message fits an empty queue, and one byte more is missed")
    func longest() {
        var sender = PubSubMessageSender(permitted: ["*"])
        let text = [UInt8](repeating: 1, count: Limits.channelMessageBytesMaximum)
        let channel = [UInt8](repeating: 2, count: Limits.channelNameBytesMaximum)
        #expect(sender.enqueueIfPermittedAndSubscribed(text, to: channel) == .queued)
        while sender.takeOutput() != nil {}
        #expect(sender.enqueueIfPermittedAndSubscribed(text + [1], to: channel) == .missed)
        #expect(sender.enqueueIfPermittedAndSubscribed(text, to: channel + [2]) == .missed)
    }

    @Test("a subscriber that says what it wants is sent nothing else")
    func interest() throws {
        var sender = PubSubMessageSender(permitted: ["*"])
        var receiver = PubSubMessageReceiver(wanted: ["a"])
        try receiver.subscriptionFrame.withUnsafeBytes { try sender.receiveSubscriptionFrames($0) }
        #expect(sender.enqueueIfPermittedAndSubscribed([1], to: bytes("b")) == .unwanted)
        #expect(receiver.setSubscribedPatterns(["a", "b"]) && !receiver.setSubscribedPatterns(["a", "b"]))
        try receiver.subscriptionFrame.withUnsafeBytes { try sender.receiveSubscriptionFrames($0) }
        #expect(sender.enqueueIfPermittedAndSubscribed([1], to: bytes("b")) == .queued)
    }
}
