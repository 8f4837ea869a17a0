import Glibc

/// Strings as C wants them: an array that ends with null. A process that executes another program needn't free them.
package struct CStrings {
    package let pointers: UnsafeMutablePointer<UnsafeMutablePointer<CChar>?>
    private let count: Int

    package init(_ strings: [String]) { self.init(copies: strings.map { strdup($0) }) }

    /// - Parameter copies: made by strdup(3).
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
