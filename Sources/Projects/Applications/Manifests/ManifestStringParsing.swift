// Parses strings in Kubernetes manifests: quantities, variable references, and unrendered templates.

import Primitives

package enum ManifestStringParsing {
    // MARK: Quantities

    private static let units: [(String, Double)] = [
        ("Ki", 0x1p10), ("Mi", 0x1p20), ("Gi", 0x1p30), ("Ti", 0x1p40), ("Pi", 0x1p50), ("Ei", 0x1p60),
        ("n", 1e-9), ("u", 1e-6), ("m", 1e-3), ("k", 1e3), ("M", 1e6), ("G", 1e9), ("T", 1e12), ("P", 1e15),
        ("E", 1e18), ("", 1),
    ]

    /// Parses a Kubernetes quantity, such as `500m` for 0.5. Returns nil if `text` isn't a quantity.
    static func parseQuantity(_ text: String) -> Double? {
        let digits = text.prefix { $0.isASCII && ($0.isNumber || $0 == ".") }
        let unit = text.dropFirst(digits.count)
        guard let count = Double(digits) else { return nil }
        if let factor = units.first(where: { $0.0 == unit })?.1 { return count * factor }
        // Otherwise accept exponent notation, such as `129e6`.
        guard let first = unit.first, "eE".contains(first), let exponent = Int(unit.dropFirst()),
            (-18...18).contains(exponent), let whole = Double("\(digits)e\(exponent)")
        else { return nil }
        return whole
    }

    // MARK: Variables

    /// Replaces each `$(NAME)` with the variable's value if it is defined, and each `$$(NAME)` with the literal `$(NAME)`.
    static func expandVariables(_ text: String, _ variables: [String]) -> String {
        guard text.utf8.contains(UInt8(ascii: "$")) else { return text }
        var result = ""
        var rest = text[...]
        while let sign = rest.firstIndex(of: "$") {
            result += rest[..<sign]
            rest = rest[rest.index(after: sign)...]
            if rest.first == "$" {
                result += "$"
                rest = rest.dropFirst()
                continue
            }
            guard rest.first == "(", let end = rest.firstIndex(of: ")") else {
                result += "$"
                continue
            }
            let name = rest[rest.index(after: rest.startIndex)..<end]
            guard let variable = variables.last(where: { $0.hasPrefix(name + "=") }) else {
                result += "$(\(name))"
                rest = rest[rest.index(after: end)...]
                continue
            }
            result += variable.dropFirst(name.count + 1)
            rest = rest[rest.index(after: end)...]
        }
        return result + rest
    }

    /// Sets a variable in a list of `NAME=value` entries, replacing any earlier definition.
    static func setVariable(_ variables: inout [String], _ name: String, _ value: String) {
        variables.removeAll { $0.hasPrefix(name + "=") }
        variables.append("\(name)=\(value)")
    }

    // MARK: Templates

    package static let unrendered = ComposeKey.Handling.refused(
        "this is a template ({{ … }}), which must be rendered first",
        fix: "apply the output of helm template NAME CHART")

    /// Returns the number of the first line with Helm template syntax, or nil if there is none. Matches only keywords that are
    /// typical of Helm, because manifests may contain templates for other tools.
    package static func firstHelmTemplateLine(in text: String) -> Int? {
        guard text.contains("{{") else { return nil }
        let words = [
            ".Values", ".Release.", ".Chart.", "include \"", "template \"", "define \"", "toYaml", "- if ",
            "- end",
        ]
        for (index, line) in text.lines.enumerated() {
            guard line.contains("{{"), !line.drop(while: { $0 == " " }).hasPrefix("#") else { continue }
            if words.contains(where: line.contains) { return index + 1 }
        }
        return nil
    }
}
