import Glibc

/// The lines of a request or an answer, and what came behind them.
package struct HTTPHead {
    package let lines: [UInt8]
    package let rest: ArraySlice<UInt8>

    /// Nil where it ends before, or grows beyond all measure.
    package static func read(_ connection: Int32, atMost limit: Int) -> HTTPHead? {
        var bytes: [UInt8] = []
        var buffer = [UInt8](repeating: 0, count: 4_096)
        // The second is typed by people.
        let ends = ["\r\n\r\n", "\n\n"].map { Array($0.utf8) }
        while bytes.count <= limit {
            let count = recv(connection, &buffer, buffer.count, 0)
            if count < 0, errno == EINTR { continue }
            guard count > 0 else { return nil }
            let from = max(0, bytes.count - 3)
            bytes += buffer[..<count]
            for index in from..<bytes.count {
                guard let end = ends.first(where: { bytes[index...].starts(with: $0) }) else { continue }
                return HTTPHead(lines: Array(bytes[..<index]), rest: bytes[(index + end.count)...])
            }
        }
        return nil
    }
}
