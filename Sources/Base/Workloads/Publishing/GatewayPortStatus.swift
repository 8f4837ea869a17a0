// A port of a host's gateway, and whether it is open. The launcher records these in the instance's directory, and the runner
// reports them to all hosts.

import Primitives

package struct GatewayPortStatus: Hashable, Sendable {
    package var line: PortPublication
    /// 0 if the port is open, otherwise the errno of bind(2); nil before the first attempt.
    package var result: Int32?

    package init(_ line: PortPublication, result: Int32?) {
        self.line = line
        self.result = result
    }

    /// The name of the file in the instance's directory in which the launcher records the ports.
    package static let fileName = "ports"

    package var item: CBOR { .array([line.item, result.map { .unsigned(UInt64(clamping: $0)) } ?? .null]) }

    /// Decodes the ports, and skips entries that this release can't read.
    package static func decodeList(_ item: CBOR) -> [GatewayPortStatus] {
        (item.asArray ?? []).compactMap { item in
            guard let row = try? CBORFields(array: item, atLeast: 2) else { return nil }
            let result = row[1]?.asUnsigned.map { Int32(clamping: $0) }
            return try? GatewayPortStatus(PortPublication(row.item(0)), result: result)
        }
    }
}
