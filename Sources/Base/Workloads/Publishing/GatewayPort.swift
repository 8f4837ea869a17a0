// A port of a host's gateway, and whether it is open. The launcher notes them in the instance's directory, and the runner tells all hosts.

import Primitives

package struct GatewayPort: Hashable, Sendable {
    package var line: Publication
    /// 0 where it is open, else the errno of bind(2); nil before it was tried.
    package var result: Int32?

    package init(_ line: Publication, result: Int32?) {
        self.line = line
        self.result = result
    }

    /// The launcher's file, in the instance's directory.
    package static let fileName = "ports"

    package var item: CBOR { .array([line.item, result.map { .unsigned(UInt64(clamping: $0)) } ?? .null]) }

    /// Decodes the ports, and skips entries that this release can't read.
    package static func list(_ item: CBOR) -> [GatewayPort] {
        (item.asArray ?? []).compactMap { item in
            guard let row = try? CBORFields(array: item, atLeast: 2) else { return nil }
            let result = row[1]?.asUnsigned.map { Int32(clamping: $0) }
            return try? GatewayPort(Publication(row.item(0)), result: result)
        }
    }
}
