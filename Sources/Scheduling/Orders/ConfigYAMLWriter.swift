// Writes a `WorkloadConfiguration` as a config file that lists every key, except `isWrittenOnlyIfSet` keys that have their
// default value.

import Workloads

package enum ConfigYAMLWriter {
    /// Returns the text of a config file that compiles back to `configuration`.
    package static func configFileText(_ configuration: WorkloadConfiguration) -> String {
        let plain = WorkloadConfiguration(workload: configuration.workload)
        return ConfigurationKey.all.filter { !$0.isWrittenOnlyIfSet || $0.differs(plain, configuration) }.map
        { key in
            let isMadeUp = key.form == .workload && !configuration.isNamed
            return keyValueText(key, key.value(configuration))
                + (isMadeUp ? "  # made up: it may call, but not serve\n" : "\n")
        }.joined()
    }

    private static func keyValueText(_ key: ConfigurationKey, _ value: ConfigurationValue) -> String {
        guard case .list(let entries) = value, key.form != .command, !entries.isEmpty else {
            return "\(key.name): \(flowStyleText(value))"
        }
        return "\(key.name):" + entries.map { "\n  - \(flowStyleText($0))" }.joined()
    }

    private static func flowStyleText(_ value: ConfigurationValue) -> String {
        switch value {
        case .text(let text): scalarText(text)
        case .list(let entries): "[\(entries.map(flowStyleText).joined(separator: ", "))]"
        case .fields(let fields):
            "{\(fields.map { "\(scalarText($0.name)): \(flowStyleText($0.value))" }.joined(separator: ", "))}"
        }
    }

    /// Returns `text` as a YAML scalar, quoted unless no parser could mistake it for something else.
    package static func scalarText(_ text: String) -> String {
        var text = text
        let (isPlain, needsEscapes) = text.withUTF8(quotingNeeds)
        if isPlain, text.utf8.count > 5 || !reserved.contains(text.lowercased()), !text.hasPrefix("---") {
            return text
        }
        return "\"" + (needsEscapes ? text.unicodeScalars.map(escaped).joined() : text) + "\""
    }

    /// Words that YAML interprets specially unless they are quoted.
    private static let reserved: Set<String> = [
        "true", "false", "yes", "no", "on", "off", "null", "y", "n", "-", "...", "=",
    ]

    /// The class of each byte: 0 if a plain scalar may contain it, 1 if it needs quotes, and 2 if it may need an escape.
    private static let ranks: [UInt8] = (0...UInt8.max).map { byte in
        if !(0x20..<0x7F).contains(byte) || "\"\\".utf8.contains(byte) { return 2 }
        let letter = Character(Unicode.Scalar(byte))
        return letter.isLetter || letter.isNumber || "-_./:=+".contains(letter) ? 0 : 1
    }

    /// Determines the quoting that a scalar needs in a single pass, because a large project has millions of scalars.
    private static func quotingNeeds(_ bytes: UnsafeBufferPointer<UInt8>) -> (
        isPlain: Bool, needsEscapes: Bool
    ) {
        guard let start = bytes.baseAddress, !bytes.isEmpty else { return (false, false) }
        let count = bytes.count
        let ranks = ranks
        let colon = UInt8(ascii: ":")
        var (index, found): (Int, UInt8) = (0, 0)
        while index < count {
            found |= ranks[Int(start[index])]
            index += 1
        }
        return (found == 0 && start[0] != colon && start[count - 1] != colon, found > 1)
    }

    private static func escaped(_ scalar: Unicode.Scalar) -> String {
        func paddedHex(_ digits: Int) -> String {
            let text = String(scalar.value, radix: 16)
            return String(repeating: "0", count: max(0, digits - text.count)) + text
        }
        switch scalar {
        case "\"": return "\\\""
        case "\\": return "\\\\"
        case "\n": return "\\n"
        case "\t": return "\\t"
        default: break
        }
        switch scalar.value {
        case 0..<0x20, 0x7F...0xA0: return "\\x\(paddedHex(2))"
        case 0x2028, 0x2029, 0xFEFF, 0xFDD0...0xFDEF, 0xFFFE, 0xFFFF: return "\\u\(paddedHex(4))"
        case 0x1_0000... where scalar.value & 0xFFFE == 0xFFFE: return "\\U\(paddedHex(8))"
        default: return String(scalar)
        }
    }
}
