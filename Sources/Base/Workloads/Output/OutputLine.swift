// A line of a workload's log, as Kubernetes' runtimes write theirs: `TIME STREAM TAG TEXT`, where the tag is F for
// a text that ends its line, and P for one that goes on in the next entry of its stream. So any bytes are kept as
// they are, and a line may be as long as it likes.

import Identity
import Primitives

package struct OutputLine: Equatable, Sendable {
    package enum Stream: String, Sendable, CaseIterable {
        case stdout, stderr
        /// Notes from mesh itself about the program: lost output, and its exit.
        case mesh
    }

    /// `2026-03-01T12:34:56.789Z`
    package let time: ArraySlice<UInt8>
    package let stream: Stream
    package let isWhole: Bool
    package let text: ArraySlice<UInt8>

    /// - Parameter entry: without the newline that ends it. Nil for what isn't one.
    package init?(_ entry: ArraySlice<UInt8>) {
        let space = UInt8(ascii: " ")
        let timeEnd = entry.startIndex + OutputLine.timeBytes
        guard entry.count > OutputLine.timeBytes + 3, entry[timeEnd] == space else { return nil }
        let rest = entry[(timeEnd + 1)...]
        guard let streamEnd = rest.prefix(8).firstIndex(of: space),
            let stream = OutputLine.stream(rest[..<streamEnd]), streamEnd + 2 < entry.endIndex,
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

    private static func stream(_ word: ArraySlice<UInt8>) -> Stream? {
        Stream.allCases.first { word.elementsEqual($0.rawValue.utf8) }
    }

    package static let timeBytes = 24
    /// The size limit for one entry's text; a longer line has several entries.
    package static let textBytesMaximum = 16 << 10

    /// The prefix of each entry that is written at `time`.
    package static func head(_ time: WallTime, _ stream: Stream, isWhole: Bool) -> [UInt8] {
        Array("\(time.rfc3339) \(stream.rawValue) \(isWhole ? "F" : "P") ".utf8)
    }
}

extension MeshPaths {
    /// The logs of a workload: a directory for each instance that runs beside others, `0`, `1`, …, which its successors continue.
    package func outputDirectory(_ workload: WorkloadName) -> String {
        "\(state)/logs/\(workload.namespace)/\(workload.name)"
    }

    /// In a workload with several programs, each has its own directories: `0.worker`.
    package static func outputDirectoryName(_ number: Int, program: String?) -> String {
        "\(number)" + (program.map { ".\($0)" } ?? "")
    }

    /// The current file in a log directory; older ones are `output.log.1` and so on.
    package static let outputName = "output.log"
    /// Locked by the launcher that writes, for fcntl(2).
    package static let outputLockName = "lock"
}
