/// A machine, as `MESH_HOST` and `pools.yaml` name it.
package struct SSHDestination: Hashable, Sendable {
    /// The form of a valid destination, as advice for error messages.
    package static let advice: String = "use USER@MACHINE or USER@MACHINE:PORT"

    /// `[USER@]MACHINE`, which ssh can't mistake for an option.
    package let name: String
    package let port: UInt16?

    /// - Parameter text: `[ssh://][USER@]MACHINE[:PORT]`. An IPv6 address must be in brackets if a port follows.
    package init?(parsing text: String) {
        var rest: Substring = text.dropFirst(text.hasPrefix("ssh://") ? "ssh://".count : 0)
        if rest.hasSuffix("/") { rest.removeLast() }
        var number: Substring?
        if let colon = rest.lastIndex(of: ":"),
            rest.firstIndex(of: ":") == colon || rest[..<colon].hasSuffix("]")
        {
            (number, rest) = (rest[colon...].dropFirst(), rest[..<colon])
        }
        let name: String = rest.filter { $0 != "[" && $0 != "]" }
        let port: UInt16? = number.flatMap { UInt16($0) }
        let isPlain: Bool = name.allSatisfy { $0.isLetter || $0.isNumber || "@.-_:%+".contains($0) }
        guard isPlain, name.last.map({ $0 != "@" }) == true, !name.hasPrefix("-"), !name.contains("@-"),
            number == nil || port ?? 0 > 0
        else { return nil }
        (self.name, self.port) = (name, port)
    }

    /// The destination in the form of `MESH_HOST`.
    package var url: String {
        guard let port else { return "ssh://\(name)" }
        return "ssh://[\(name)]:\(port)"
    }
}
