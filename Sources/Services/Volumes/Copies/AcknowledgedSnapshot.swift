// The last snapshot of some volumes that another host has confirmed receiving. After the volumes move to a new host, the old host
// uses this snapshot to find the volumes that haven't been written to since.

import Identity
import Placement
import Primitives
import SystemIO

struct AcknowledgedSnapshot {
    let digest: [UInt8]
    let lineages: [String: VolumeLineage]

    private static func acknowledgementFilePath(forHost host: String, in directory: String) -> String {
        "\(directory)/sent-\(host)"
    }

    /// Saves this snapshot's digest, and the identity and history of each volume's data. Errors are ignored, because a lost or
    /// outdated file only causes more volumes to be kept under another name.
    func saveAsAcknowledged(byHost host: String, in store: SnapshotStore) {
        try? FileBytes.replace(
            AcknowledgedSnapshot.acknowledgementFilePath(forHost: host, in: store.directory),
            with: CBOR.array([.bytes(digest), lineages.item]).encoded(), isDurable: false)
    }
}

extension AcknowledgedSnapshot {
    /// Loads the snapshot that `host` last confirmed receiving. Returns nil unless that is the snapshot in `directory`.
    init?(to host: String, in directory: String) {
        guard
            let bytes = FileBytes.read(
                AcknowledgedSnapshot.acknowledgementFilePath(forHost: host, in: directory)),
            let fields = try? CBORFields(array: CBOR(canonical: bytes)), let digest = try? fields.bytes(0),
            let lineages = try? [String: VolumeLineage](fields, 1),
            FileBytes.read(directory + "/index", limit: 256 << 20).map({ BLAKE2b.hash($0) }) == digest
        else { return nil }
        self.init(digest: digest, lineages: lineages)
    }
}
