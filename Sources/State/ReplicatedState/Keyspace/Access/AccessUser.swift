// A user of ACL SETUSER: its passwords and its permissions, from and to the words of its rules.

import Primitives

struct AccessUser {
    private(set) var isOn = false
    private(set) var needsNoPassword = false
    /// `sanitize-payload` or `skip-sanitize-payload`, which is only reported back: every payload is checked.
    private var sanitizing: ByteString?
    /// SHA-256, in hexadecimal.
    private(set) var passwords: [ByteString] = []
    /// The first is the user's own; the others stood in parentheses. One of them has to allow the whole of a call.
    private(set) var selectors = [AccessSelector()]

    static let defaultName: ByteString = "default"
    /// The default user, until it is changed.
    static let unrestricted = AccessUser(stored: ["on", "nopass", "~*", "&*", "+@all"])

    /// Connections are this user without AUTH, if it is the default one.
    var isOpen: Bool { isOn && needsNoPassword }

    var flags: [ByteString] {
        [isOn ? "on" : "off"] + (needsNoPassword ? ["nopass"] : []) + (sanitizing.map { [$0] } ?? [])
    }

    /// The rules that recreate this user.
    var rules: [ByteString] {
        flags + passwords.map { ByteString([UInt8(ascii: "#")] + $0.bytes) } + selectors[0].rules
            + selectors.dropFirst().map { ByteString([UInt8(ascii: "(")] + $0.rules.spaced.bytes + [41]) }
    }

    init() {}

    /// A rule that can't be read leaves a user who may do nothing; one that names a later release's command is left out.
    init(stored rules: [ByteString]) {
        for rule in rules {
            do { try apply(rule) } catch {
                if case .unknown = error, rule.first != UInt8(ascii: "(") { continue }
                self = AccessUser()
                return
            }
        }
    }

    /// The words of ACL SETUSER, of which several may make one selector.
    mutating func apply(_ words: ArraySlice<ByteString>) throws(RedisError) {
        var words = words
        while let first = words.popFirst() {
            var rule = first
            while rule.first == UInt8(ascii: "("), rule.bytes.last != UInt8(ascii: ")") {
                guard let next = words.popFirst() else {
                    throw RedisError("Unmatched parenthesis in acl selector starting at '", first, "'.")
                }
                rule = [rule, next].spaced
            }
            do { try apply(rule) } catch {
                throw RedisError("Error in ACL SETUSER modifier '", rule, "': " + error.text)
            }
        }
    }

    private mutating func apply(_ rule: ByteString) throws(AccessRuleError) {
        let rest = Array(rule.bytes.dropFirst())
        switch (rule.lowercased.text, Unicode.Scalar(rule.first ?? 0)) {
        case ("", _): break
        case ("on", _): isOn = true
        case ("off", _): isOn = false
        case ("nopass", _):
            needsNoPassword = true
            passwords = []
        case ("resetpass", _):
            needsNoPassword = false
            passwords = []
        case ("sanitize-payload", _), ("skip-sanitize-payload", _): sanitizing = rule.lowercased
        case ("clearselectors", _): selectors = [selectors[0]]
        case ("reset", _): self = AccessUser()
        case (_, ">"): add(AccessUser.digest(rest))
        case (_, "#"): add(try AccessUser.hash(rest))
        case (_, "<"): try remove(AccessUser.digest(rest))
        case (_, "!"): try remove(try AccessUser.hash(rest))
        case (_, "(") where rest.last == UInt8(ascii: ")"):
            var selector = AccessSelector()
            for word in rest.dropLast().split(separator: 32) { try selector.apply(ByteString(Array(word))) }
            selectors.append(selector)
        default: try selectors[0].apply(rule)
        }
    }

    // MARK: Passwords

    private static func digest(_ password: [UInt8]) -> ByteString { ByteString(SHA.sha256(password).hex) }

    private static func hash(_ digits: [UInt8]) throws(AccessRuleError) -> ByteString {
        guard digits.count == 64, digits.allSatisfy({ 48...57 ~= $0 || 97...102 ~= $0 }) else {
            throw .badHash
        }
        return ByteString(digits)
    }

    private mutating func add(_ hash: ByteString) {
        needsNoPassword = false
        if !passwords.contains(hash) { passwords.append(hash) }
    }

    private mutating func remove(_ hash: ByteString) throws(AccessRuleError) {
        guard let index = passwords.firstIndex(of: hash) else { throw .noSuchPassword }
        passwords.remove(at: index)
    }

    mutating func require(_ password: ByteString) {
        (needsNoPassword, passwords) = (false, [AccessUser.digest(password.bytes)])
    }

    /// Compares in constant time.
    func accepts(_ password: ByteString) -> Bool {
        let digest = AccessUser.digest(password.bytes).bytes
        let isKnown = passwords.contains { zip($0.bytes, digest).reduce(0) { $0 | ($1.0 ^ $1.1) } == 0 }
        return isOn && (needsNoPassword || isKnown)
    }

    // MARK: Calls

    /// Nil: the call is allowed. Else the denial of the selector that came furthest.
    func denial(of command: RedisCommand, _ words: ContiguousArray<ByteString>) -> AccessDenial? {
        var furthest: AccessDenial?
        for selector in selectors {
            guard let denial = selector.denial(of: command, words) else { return nil }
            if denial.position > furthest?.position ?? -1 { furthest = denial }
        }
        return furthest
    }
}

extension [ByteString] {
    var spaced: ByteString { ByteString([UInt8](map(\.bytes).joined(separator: [32]))) }
}

extension Limits {
    static let stateUsersMaximum = 4_096
    /// All rules of one user, and the words of one ACL SETUSER.
    static let stateUserRulesBytesMaximum = 16 << 10
}
