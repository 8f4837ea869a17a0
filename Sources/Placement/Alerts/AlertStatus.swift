// The file in which a runner keeps its ledger, and tells `mesh` how the alerts stand. It holds no secret.

import Primitives
import Workloads

package struct AlertStatus: Hashable, Sendable {
    package var ledger = AlertLedger()
    /// Of this host's last `ManagerRecord`.
    package var revision: UInt64 = 0
    /// Of the settings that the runner follows.
    package var settingsTime = WallTime(seconds: 0)
    /// Living managers that have these settings.
    package var senders: [String] = []
    /// Living managers that lack them.
    package var behind: [String] = []
    /// Of all hosts, as this one knows them.
    package var troubles: [Trouble] = []
    /// Why this host's last delivery to a receiver has failed, by the receiver's id.
    package var failures: [String: String] = [:]

    package init() {}

    package func encoded() -> [UInt8] {
        CBOR.array([
            ledger.item, .unsigned(revision), settingsTime.item, .texts(senders), .texts(behind),
            .array(troubles.map(\.item)), .members(failures.mapValues { .text($0) }),
        ]).encoded()
    }

    package init?(canonical bytes: [UInt8]) {
        guard let parts = CBOR.elements(of: bytes, atLeast: 7), let time = WallTime(parts[2]) else {
            return nil
        }
        (ledger, revision, settingsTime) = (AlertLedger(parts[0]), parts[1].asNumber ?? 0, time)
        (senders, behind) = (parts[3].elements.compactMap(\.asText), parts[4].elements.compactMap(\.asText))
        troubles = parts[5].elements.compactMap(Trouble.init)
        failures = parts[6].members.compactMapValues(\.asText)
    }
}

extension MeshPaths {
    /// A list of `Trouble`, in which the agent of the sites tells the runner of their certificates.
    package var siteTroublesFile: String { alertsFolder + "/sites" }
}
