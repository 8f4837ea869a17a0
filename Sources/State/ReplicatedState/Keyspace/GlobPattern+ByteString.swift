import Primitives

extension GlobPattern {
    init(_ pattern: ByteString) { self.init(pattern.bytes) }

    func matches(_ text: ByteString) -> Bool { text.withUnsafeBytes { matches($0) } }
}
