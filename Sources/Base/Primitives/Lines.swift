// The lines of a text that somebody may have saved on another system. Swift takes "\r\n" for one character, so that a split
// at "\n" finds no line there.

extension StringProtocol {
    /// The text's lines without line endings, including empty lines.
    package var lines: [SubSequence] {
        split(omittingEmptySubsequences: false) { $0.isLineEnd }
    }
}

extension Character {
    package var isLineEnd: Bool { self == "\n" || self == "\r\n" || self == "\r" }
}
