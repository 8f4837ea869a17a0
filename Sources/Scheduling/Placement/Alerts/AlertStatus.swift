// The file in which a runner keeps its ledger, and tells `mesh` how the alerts stand. It holds no secret.

import Primitives
import Workloads

package struct AlertStatus: Hashable, Sendable {
    package var ledger = AlertLedger()
    /// The revision of this host's last `ManagerRecord`.
    package var revision: UInt64 = 0
    /// The time of the settings that the runner follows.
    package var settingsTime = WallTime(seconds: 0)
    /// Living managers that have these settings.
    package var senders: [String] = []
    /// Living managers that lack them.
    package var behind: [String] = []
    /// The troubles of all hosts, as this one knows them.
    package var troubles: [Trouble] = []
    /// Why this host's last delivery to a receiver has failed, by the receiver's id.
    package var failures: [String: String] = [:]

    package init() {}

    package func encoded() -> [UInt8] {
        CBOR.array([
            ledger.item, .unsigned(revision), settingsTime.item, .texts(senders), .texts(behind),
            .array(troubles.map(\.item)), .members(failures, as: CBOR.text),
        ]).encoded()
    }

    package init?(canonical bytes: [UInt8]) {
        guard let fields = try? CBORFields(array: CBOR(canonical: bytes), atLeast: 7),
            let time = WallTime(fields[2])
        else { return nil }
        ledger = AlertLedger(fields[0])
        revision = fields[1]?.asCounter ?? 0
        settingsTime = time
        senders = fields.understood(3, as: \.asText)
        behind = fields.understood(4, as: \.asText)
        troubles = fields.understood(5, as: Trouble.init)
        failures = fields.understoodMembers(6, as: \.asText)
    }
}

extension MeshPaths {
    /// A list of `Trouble`, in which the agent of the sites tells the runner of their certificates.
    package var siteTroublesFile: String { alertsDirectory + "/sites" }
}
