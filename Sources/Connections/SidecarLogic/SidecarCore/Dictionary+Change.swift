extension Dictionary {
    /// Modifies the value for `key` in place, if there is one. `self[key]?.field = …` would allocate, and move the whole value
    /// out and back.
    @inline(__always)
    mutating func modifyValue(_ key: Key, _ body: (inout Value) -> Void) {
        if let index = index(forKey: key) { body(&values[index]) }
    }

    /// Reads a part of the value for `key`. `self[key]?.field` often copies the whole value, and retains each of its fields. The
    /// method is `mutating` because only a mutable access is always made in place.
    ///
    /// Don't call this method among the arguments of a non-mutating method of the dictionary's owner. The compiler would copy
    /// the owner first, and this method would then copy the whole dictionary.
    @inline(__always)
    mutating func readValue<Part>(_ key: Key, _ part: (inout Value) -> Part?) -> Part? {
        guard let index = index(forKey: key) else { return nil }
        return part(&values[index])
    }
}
