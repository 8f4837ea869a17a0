// Reads and parses a client's request in a sandboxed process that can't open files or sockets, or start programs. If a step of
// the confinement fails, the process logs the failure and continues.
//
// The parent process, which has the user's rights, sees only the result as canonical CBOR, and treats that result as untrusted input.

import CLinuxShims
import Glibc
import Primitives
import SystemIO

package enum SandboxedRequestParser {
    /// The maximum size of the parser's result. It exceeds the request limit, because each byte of invalid UTF-8 in the request
    /// becomes a three-byte replacement character.
    private static let resultBytesMaximum: Int = 8 * HTTPRequest.bytesMaximum

    /// Reads and parses a request head in a sandboxed child process.
    ///
    /// - Parameter parse: runs in the sandboxed process, with the lines of the head.
    /// - Returns: CBOR null if the head is truncated or too long; nil on timeout, or if the parser has crashed.
    package static func parseHeadInSandbox(
        from connection: Int32, maximumBytes limit: Int, timeoutSeconds seconds: Int,
        _ parse: ([UInt8]) -> CBOR
    ) -> CBOR? {
        let result: [UInt8]? = ForkedWork.runInChildProcess(atMost: resultBytesMaximum, seconds: seconds) {
            channel in
            enterSandbox(keeping: connection, channel)
            let head = HTTPMessageHead.read(from: connection, atMost: limit)
            return (head.map { parse($0.lines) } ?? .null).encoded()
        }
        return result.flatMap { try? CBOR(canonical: $0) }
    }

    private static func enterSandbox(keeping connection: Int32, _ channel: Int32) {
        let last: Int32 = max(connection, channel, STDERR_FILENO)
        _ = mesh_close_range(UInt32(last + 1), .max)
        Confinement.logFailures(Confinement.confineParserProcess())
        for descriptor in 0...last where descriptor != connection && descriptor != channel {
            close(descriptor)
        }
    }
}

/// A request that the sandboxed parser produces and passes to its parent as CBOR.
package protocol SandboxParsableRequest {
    /// Parses a request in the sandboxed process. `head` contains all lines before the empty line.
    init?(parsing head: [UInt8])
    var item: CBOR { get }
    init(item: CBOR) throws(CBORError)
    var method: String { get }
}

extension SandboxParsableRequest {
    package var isReadOnlyMethod: Bool { method == "GET" || method == "HEAD" }
}
