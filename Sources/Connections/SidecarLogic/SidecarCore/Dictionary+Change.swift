extension Dictionary {
    /// Changes the key's value in place, if it has one. `self[key]?.field = …` allocates, and moves the whole
    /// value out and back.
    @inline(__always)
    mutating func change(_ key: Key, _ body: (inout Value) -> Void) {
        if let index = index(forKey: key) { body(&values[index]) }
    }
}
