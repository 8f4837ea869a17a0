/// A name as `mesh ps` prints it: `shop/web` for a workload and its first instance, `shop/web.2` for the second.
struct InstanceName {
    /// Without the number.
    let workload: String
    /// From 0 on; nil where none is given.
    let number: UInt32?

    init(_ text: String) {
        guard let dot = text.lastIndex(of: "."), dot > text.startIndex,
            case let digits = text[text.index(after: dot)...], let count = UInt32(digits), count > 0,
            digits == "\(count)"
        else {
            (workload, number) = (text, nil)
            return
        }
        (workload, number) = (String(text[..<dot]), count - 1)
    }
}
