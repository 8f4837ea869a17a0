extension Dictionary {
    /// Modifies the value for `key` in place, if there is one. `self[key]?.field = …` would allocate, and move the whole value
    /// out and back.
    @inline(__always)
    mutating func modifyValue(_ key: Key, _ body: (inout Value) -> Void) {
        if let index = index(forKey: key) { body(&values[index]) }
    }
}
