// A port of a host's gateway, and whether it is open. The launcher notes them in the instance's folder, and the runner tells all hosts.

import Primitives

package struct GatewayPort: Hashable, Sendable {
    package var line: Publication
    /// 0 where it is open, else the errno of bind(2); nil before it was tried.
    package var result: Int32?

    package init(_ line: Publication, result: Int32?) { (self.line, self.result) = (line, result) }

    /// The launcher's file, in the instance's folder.
    package static let fileName = "ports"

    package var item: CBOR { .array([line.item, result.map { .unsigned(UInt64(clamping: $0)) } ?? .null]) }

    /// Without those that this release can't read.
    package static func list(_ item: CBOR) -> [GatewayPort] {
        guard case .array(let items) = item else { return [] }
        return items.compactMap { item in
            guard case .array(let parts) = item, parts.count >= 2, let line = try? Publication(parts[0])
            else {
                return nil
            }
            guard case .unsigned(let code) = parts[1] else { return GatewayPort(line, result: nil) }
            return GatewayPort(line, result: Int32(clamping: code))
        }
    }
}
