// DHT nodes that have answered. The first search after this node's start begins with them, and so needs none of those that
// `bootstrap` names.

import Logging
import Primitives
import Rendezvous
import SystemIO

struct TableNodesFile {
    private static let schema: UInt64 = 1
    private static let byteCountMaximum = 64 << 10

    let path: String
    let logger: Logger

    /// - Parameter bootstrap: the names by which they were found; by others there may be another table.
    func read(of bootstrap: [String]) -> [DHTEndpoint] {
        do throws(FileError) {
            guard let bytes = try FileBytes.readPrivate(path, limit: Self.byteCountMaximum),
                let (schema, fields) = try? CBORFields.message(bytes), schema == Self.schema,
                fields[0] == .texts(bootstrap)
            else { return [] }
            return [DHTEndpoint](fields[1], atMost: RendezvousLimits.entriesMaximum) ?? []
        } catch {
            logger.notice("\(error); using the default DHT bootstrap nodes")
            return []
        }
    }

    /// Losing the file costs the next search only a moment.
    func keep(_ endpoints: [DHTEndpoint], of bootstrap: [String]) {
        let bytes = CBOR.array([
            .unsigned(Self.schema), .texts(bootstrap), endpoints.item,
        ]).encoded()
        do throws(FileError) {
            try Directory.makePrivate(Directory.parent(of: path))
            try FileBytes.replace(path, with: bytes, isDurable: false)
        } catch { logger.notice("\(error)") }
    }
}
