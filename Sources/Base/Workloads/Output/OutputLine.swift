// An entry of a workload's log, in the format of Kubernetes' container runtimes: `TIME STREAM TAG TEXT`. The tag is F if the text
// ends its line, and P if the line continues in the stream's next entry. So arbitrary bytes are preserved, and lines may have any
// length.

import Identity
import Primitives

package struct OutputLine: Equatable, Sendable {
    package enum Stream: String, Sendable, CaseIterable {
        case stdout, stderr
        /// Notes from mesh itself about the program: lost output, and its exit.
        case mesh
    }

    /// The entry's timestamp, such as `2026-03-01T12:34:56.789Z`.
    package let time: ArraySlice<UInt8>
    package let stream: Stream
    package let isWhole: Bool
    package let text: ArraySlice<UInt8>

    /// Parses a log entry, given without its trailing newline. Returns nil if it is malformed.
    package init?(_ entry: ArraySlice<UInt8>) {
        let space = UInt8(ascii: " ")
        let timeEnd = entry.startIndex + OutputLine.timeBytes
        guard entry.count > OutputLine.timeBytes + 3, entry[timeEnd] == space else { return nil }
        let rest = entry[(timeEnd + 1)...]
        guard let streamEnd = rest.prefix(8).firstIndex(of: space),
            let stream = OutputLine.parseStreamName(rest[..<streamEnd]), streamEnd + 2 < entry.endIndex,
            entry[streamEnd + 2] == space
        else { return nil }
        switch entry[streamEnd + 1] {
        case UInt8(ascii: "F"): isWhole = true
        case UInt8(ascii: "P"): isWhole = false
        default: return nil
        }
        time = entry[..<timeEnd]
        self.stream = stream
        text = entry[(streamEnd + 3)...]
    }

    private static func parseStreamName(_ word: ArraySlice<UInt8>) -> Stream? {
        Stream.allCases.first { word.elementsEqual($0.rawValue.utf8) }
    }

    package static let timeBytes = 24
    /// The size limit for one entry's text; a longer line has several entries.
    package static let textBytesMaximum = 16 << 10

    /// Returns the `TIME STREAM TAG ` prefix of an entry that is written at `time`.
    package static func entryPrefix(_ time: WallTime, _ stream: Stream, isWhole: Bool) -> [UInt8] {
        Array("\(time.rfc3339) \(stream.rawValue) \(isWhole ? "F" : "P") ".utf8)
    }
}

extension MeshPaths {
    /// Returns a workload's log directory. The directory has one subdirectory per concurrent instance (`0`, `1`, …). A new
    /// instance reuses the first subdirectory that no other instance has locked.
    package func logDirectory(_ workload: WorkloadName) -> String {
        "\(state)/logs/\(workload.namespace)/\(workload.name)"
    }

    /// Returns the name of an instance's log directory. If the workload has several programs, each has its own, such as `0.worker`.
    package static func instanceLogDirectoryName(_ number: Int, program: String?) -> String {
        "\(number)" + (program.map { ".\($0)" } ?? "")
    }

    /// The current file in a log directory; older ones are `output.log.1` and so on.
    package static let outputName = "output.log"
    /// The name of the file that the writing launcher locks with fcntl(2).
    package static let outputLockName = "lock"
}
