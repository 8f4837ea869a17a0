// Reads and parses a client's request in a process that can open no file or socket, and start no program.
//
// The process with the user's rights sees only the result, as canonical CBOR, and trusts that no more than the client.

import CLinuxShims
import Glibc
import Primitives
import SystemIO

package enum ConfinedParser {
    /// A byte of a head that isn't UTF-8 becomes three.
    private static let resultBytesMaximum: Int = 8 * HTTPRequest.bytesMaximum

    /// - Parameter parse: runs in the confined process, with the lines of the head.
    /// - Returns: null where the head is cut off or too long; nil where the time is over, or the parser has crashed.
    package static func readHead(
        from connection: Int32, atMost limit: Int, seconds: Int, _ parse: ([UInt8]) -> CBOR
    ) -> CBOR? {
        let result: [UInt8]? = ForkedWork.result(atMost: resultBytesMaximum, seconds: seconds) { channel in
            confine(keeping: connection, channel)
            let head = HTTPMessageHead.read(from: connection, atMost: limit)
            return (head.map { parse($0.lines) } ?? .null).encoded()
        }
        return result.flatMap { try? CBOR(canonical: $0) }
    }

    private static func confine(keeping connection: Int32, _ channel: Int32) {
        let last: Int32 = max(connection, channel, STDERR_FILENO)
        _ = mesh_close_range(UInt32(last + 1), .max)
        Confinement.log(Confinement.enterAsParser())
        for descriptor in 0...last where descriptor != connection && descriptor != channel {
            close(descriptor)
        }
    }
}

/// A request in the form in which it leaves the confined parser.
package protocol ParsedRequest {
    /// Runs in the confined process. `head` has all lines before the empty one.
    init?(parsing head: [UInt8])
    var item: CBOR { get }
    init(item: CBOR) throws(CBORError)
    var method: String { get }
}

extension ParsedRequest {
    package var isReading: Bool { method == "GET" || method == "HEAD" }
}
