import Glibc

/// A null-terminated array of C strings. A process that is about to execute another program needn't free it.
package struct CStringArray {
    package let pointers: UnsafeMutablePointer<UnsafeMutablePointer<CChar>?>
    private let count: Int

    package init(_ strings: [String]) { self.init(copies: strings.map { strdup($0) }) }

    /// Takes ownership of C strings.
    ///
    /// - Parameter copies: strings allocated by strdup(3), which `free()` releases.
    package init(copies: [UnsafeMutablePointer<CChar>?]) {
        count = copies.count
        pointers = .allocate(capacity: count + 1)
        for (index, copy) in (copies + [nil]).enumerated() { pointers[index] = copy }
    }

    package func free() {
        for index in 0..<count { Glibc.free(pointers[index]) }
        pointers.deallocate()
    }
}
