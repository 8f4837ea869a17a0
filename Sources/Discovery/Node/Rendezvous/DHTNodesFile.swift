// The file of DHT nodes that have responded. The first search after a restart begins with them, and so doesn't depend on the
// `bootstrap` nodes.

import Logging
import Primitives
import Rendezvous
import SystemIO

struct DHTNodesFile {
    private static let schema: UInt64 = 1
    private static let byteCountMaximum = 64 << 10

    let path: String
    let logger: Logger

    /// Returns the saved DHT nodes. Returns none if the file can't be read, or if it was saved for other bootstrap names, which
    /// may lead to a different DHT.
    func read(forBootstrapNames bootstrap: [String]) -> [DHTEndpoint] {
        do throws(FileError) {
            guard let bytes = try FileBytes.readPrivate(path, limit: Self.byteCountMaximum),
                let (schema, fields) = try? CBORFields.decodeMessage(bytes), schema == Self.schema,
                fields[0] == .texts(bootstrap)
            else { return [] }
            return [DHTEndpoint](fields[1], atMost: DHTLimits.entriesMaximum) ?? []
        } catch {
            logger.notice("\(error); using the default DHT bootstrap nodes")
            return []
        }
    }

    /// Saves the DHT nodes without syncing, because a search can start with the bootstrap nodes if the file is lost.
    func save(_ endpoints: [DHTEndpoint], forBootstrapNames bootstrap: [String]) {
        let bytes = CBOR.array([
            .unsigned(Self.schema), .texts(bootstrap), endpoints.item,
        ]).encoded()
        do throws(FileError) {
            try Directory.makePrivate(Directory.parent(of: path))
            try FileBytes.replace(path, with: bytes, isDurable: false)
        } catch { logger.notice("\(error)") }
    }
}
