// How hostile hosts of a MeetingWorld treat the messages that they should forward.

import Identity
import NodeLogic
import Primitives
import SidecarProtocol

package enum MeetingConduct: CaseIterable, Sendable {
    case honest
    /// Forwards nothing, and only announces its own presence.
    case drops
    case delays
    /// Replays old messages, such as the announcement of an ended workload.
    case replays
    /// Changes what it passes on, and adds what hosts of another domain have signed.
    case forges
}

/// A hostile host's behaviour, and the messages that it saves for later.
struct MeetingMalice {
    var conduct = MeetingConduct.honest
    private var said: [NodeMessage] = []
    private var count = 0
    /// Certificates and announcements of another domain.
    var strange: [NodeMessage] = []

    init() {}

    /// The messages that are sent instead of `message`, each with its delay.
    mutating func words(
        for message: NodeMessage, isOwn: Bool
    ) -> [(message: NodeMessage, later: MonotonicTime.Duration)] {
        let genuine = (message: message, later: MonotonicTime.Duration.seconds(0))
        guard conduct != .honest, !isOwn else { return [genuine] }
        switch message {
        case .certificate, .announcement, .tombstone: break
        default: return [genuine]
        }
        count += 1
        switch conduct {
        case .honest: return [genuine]
        case .drops: return []
        case .delays: return [(message, .seconds(20))]
        case .replays:
            if case .announcement = message {
                said.append(message)
                if said.count > 256 { said.removeFirst() }
            }
            guard !said.isEmpty else { return [genuine] }
            return [genuine, (said[count &* 31 % said.count], .seconds(5))]
        case .forges:
            return [(MeetingMalice.forged(message, count), .seconds(0))]
                + strange.map { ($0, MonotonicTime.Duration.seconds(0)) }
        }
    }

    /// The message with one byte changed.
    private static func forged(_ message: NodeMessage, _ index: Int) -> NodeMessage {
        func change(_ bytes: [UInt8]) -> [UInt8] { flippingBit(of: bytes, index) }
        return switch message {
        case .announcement(let bytes, let age): .announcement(change(bytes), age: age)
        case .certificate(let leaf, let issuer): .certificate(leaf: change(leaf), issuer: issuer)
        case .tombstone(let bytes): .tombstone(change(bytes))
        default: message
        }
    }

    static func flippingBit(of bytes: [UInt8], _ index: Int) -> [UInt8] {
        var bytes: [UInt8] = bytes
        if !bytes.isEmpty { bytes[index &* 7_919 % bytes.count] ^= 1 }
        return bytes
    }
}

extension MeetingNode {
    func speaksOfItself(_ message: NodeMessage) -> Bool {
        switch message {
        case .announcement(let bytes, _): bytes == lanAnnouncement?.announcement
        case .certificate(let leaf, _): leaf == lanAnnouncement?.leaf
        default: false
        }
    }
}

extension MeetingWorld {
    /// Sets the host's behaviour from now on.
    package mutating func turn(_ index: Int, _ conduct: MeetingConduct, lyingAbout name: WorkloadName) {
        nodes[index].malice.conduct = conduct
        guard conduct == .forges else { return }
        // The same topic, as if its key were known there, and the same name of a host.
        var outsiders = MeetingDomain(random: &random, at: Self.start)
        let credential = outsiders.credential(.workload(name), on: nodes[index].name, at: Self.start, &random)
        let announcement = Announcement(
            topic: domains[nodes[index].domain].topic(name), certificate: credential.certificate,
            incarnation: 1, sequence: 1,
            timeToLive: Limits.announcementLife, endpoints: [nodes[index].endpoint], versions: 1...1)
        nodes[index].malice.strange = [
            .certificate(leaf: credential.certificate.encoded, issuer: credential.chain[0].encoded),
            .announcement(try! announcement.signed(by: credential.signingKey)),
        ]
    }
}
