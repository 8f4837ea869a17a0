// Splits text into lines, with the line endings of any operating system. Swift treats "\r\n" as one character, so splitting at
// "\n" alone would miss those line endings.

extension StringProtocol {
    /// The text's lines without line endings, including empty lines.
    package var lines: [SubSequence] {
        split(omittingEmptySubsequences: false) { $0.isLineEnd }
    }
}

extension Character {
    package var isLineEnd: Bool { self == "\n" || self == "\r\n" || self == "\r" }
}
