// The file in which a runner stores its log of incidents and sent alerts, and reports the status of alerts to the `mesh` command.
// The file contains no secret.

import Primitives
import Workloads

package struct AlertStatus: Hashable, Sendable {
    package var ledger = AlertIncidentLog()
    /// The revision number under which this host last shared its alert settings with other hosts; see `SignedAlertSettingsRecord`.
    package var revision: UInt64 = 0
    /// The time at which the alert settings that the runner uses were applied.
    package var settingsTime = WallTime(seconds: 0)
    /// The hosts that can send alerts: the manager hosts that are alive and aren't in `behind`.
    package var senders: [String] = []
    /// The manager hosts that are alive but don't have the current alert settings yet. Empty if this host isn't a manager.
    package var behind: [String] = []
    /// The current problems of all hosts, as far as this host knows.
    package var troubles: [AlertCondition] = []
    /// The reason why this host's last delivery to a receiver failed, by receiver ID.
    package var failures: [String: String] = [:]

    package init() {}

    package func encoded() -> [UInt8] {
        CBOR.array([
            ledger.item, .unsigned(revision), settingsTime.item, .texts(senders), .texts(behind),
            .array(troubles.map(\.item)), .textKeyedMap(failures, as: CBOR.text),
        ]).encoded()
    }

    package init?(canonical bytes: [UInt8]) {
        guard let fields = try? CBORFields(array: CBOR(canonical: bytes), atLeast: 7),
            let time = WallTime(fields[2])
        else { return nil }
        ledger = AlertIncidentLog(fields[0])
        revision = fields[1]?.asCounter ?? 0
        settingsTime = time
        senders = fields.arrayElementsSkippingInvalid(3, as: \.asText)
        behind = fields.arrayElementsSkippingInvalid(4, as: \.asText)
        troubles = fields.arrayElementsSkippingInvalid(5, as: AlertCondition.init)
        failures = fields.mapEntriesSkippingInvalid(6, as: \.asText)
    }
}

extension MeshPaths {
    /// The file in which the agent reports problems with sites and their certificates to the runner, as a list of `AlertCondition`.
    package var siteTroublesFile: String { alertsDirectory + "/sites" }
}
