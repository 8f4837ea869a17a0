// A Redis ACL user: passwords and permissions, parsed from and formatted as the rules of ACL SETUSER.

import Primitives

struct ACLUser {
    private(set) var isOn = false
    private(set) var needsNoPassword = false
    /// The flag `sanitize-payload` or `skip-sanitize-payload`, if one was set. The flag is only reported back, and has no effect.
    private var sanitizing: ByteString?
    /// The SHA-256 hashes of the passwords, in hexadecimal.
    private(set) var passwords: [ByteString] = []
    /// The root selector, followed by those given in parentheses. A call is allowed if a single selector allows all of it.
    private(set) var selectors = [ACLSelector()]

    static let defaultName: ByteString = "default"
    /// The initial definition of the default user, which allows everything without a password.
    static let unrestricted = ACLUser(stored: ["on", "nopass", "~*", "&*", "+@all"])

    /// Whether the user is enabled and needs no password. If this holds for the default user, connections need no AUTH unless
    /// `requirepass` is set.
    var allowsPasswordlessLogin: Bool { isOn && needsNoPassword }

    var flags: [ByteString] {
        [isOn ? "on" : "off"] + (needsNoPassword ? ["nopass"] : []) + (sanitizing.map { [$0] } ?? [])
    }

    /// The rules that recreate this user.
    var rules: [ByteString] {
        flags + passwords.map { ByteString([UInt8(ascii: "#")] + $0.bytes) } + selectors[0].rules
            + selectors.dropFirst().map {
                ByteString([UInt8(ascii: "(")] + $0.rules.joinedWithSpaces.bytes + [41])
            }
    }

    init() {}

    /// Creates a user from stored rules. A rule that names an unknown command, such as one of a later release, is skipped unless
    /// it is in parentheses. Any other invalid rule results in a user without permissions.
    init(stored rules: [ByteString]) {
        for rule in rules {
            do { try applyRule(rule) } catch {
                if case .unknown = error, rule.first != UInt8(ascii: "(") { continue }
                self = ACLUser()
                return
            }
        }
    }

    /// Applies the arguments of ACL SETUSER. A selector in parentheses may span several arguments.
    mutating func applyRules(_ words: ArraySlice<ByteString>) throws(RedisError) {
        var words = words
        while let first = words.popFirst() {
            var rule = first
            while rule.first == UInt8(ascii: "("), rule.bytes.last != UInt8(ascii: ")") {
                guard let next = words.popFirst() else {
                    throw RedisError("Unmatched parenthesis in acl selector starting at '", first, "'.")
                }
                rule = [rule, next].joinedWithSpaces
            }
            do { try applyRule(rule) } catch {
                throw RedisError("Error in ACL SETUSER modifier '", rule, "': " + error.text)
            }
        }
    }

    private mutating func applyRule(_ rule: ByteString) throws(ACLRuleError) {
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
        case ("reset", _): self = ACLUser()
        case (_, ">"): addPasswordHash(ACLUser.passwordHash(rest))
        case (_, "#"): addPasswordHash(try ACLUser.validatedPasswordHash(rest))
        case (_, "<"): try removePasswordHash(ACLUser.passwordHash(rest))
        case (_, "!"): try removePasswordHash(try ACLUser.validatedPasswordHash(rest))
        case (_, "(") where rest.last == UInt8(ascii: ")"):
            var selector = ACLSelector()
            for word in rest.dropLast().split(separator: 32) {
                try selector.applyRule(ByteString(Array(word)))
            }
            selectors.append(selector)
        default: try selectors[0].applyRule(rule)
        }
    }

    // MARK: Passwords

    private static func passwordHash(_ password: [UInt8]) -> ByteString {
        ByteString(SHA.sha256(password).hex)
    }

    private static func validatedPasswordHash(_ digits: [UInt8]) throws(ACLRuleError) -> ByteString {
        guard digits.count == 64, digits.allSatisfy({ 48...57 ~= $0 || 97...102 ~= $0 }) else {
            throw .badHash
        }
        return ByteString(digits)
    }

    private mutating func addPasswordHash(_ hash: ByteString) {
        needsNoPassword = false
        if !passwords.contains(hash) { passwords.append(hash) }
    }

    private mutating func removePasswordHash(_ hash: ByteString) throws(ACLRuleError) {
        guard let index = passwords.firstIndex(of: hash) else { throw .noSuchPassword }
        passwords.remove(at: index)
    }

    mutating func requirePassword(_ password: ByteString) {
        (needsNoPassword, passwords) = (false, [ACLUser.passwordHash(password.bytes)])
    }

    /// Returns whether the user can log in with `password`. The hashes are compared in constant time.
    func acceptsPassword(_ password: ByteString) -> Bool {
        let digest = ACLUser.passwordHash(password.bytes).bytes
        let isKnown = passwords.contains { zip($0.bytes, digest).reduce(0) { $0 | ($1.0 ^ $1.1) } == 0 }
        return isOn && (needsNoPassword || isKnown)
    }

    // MARK: Permission checks

    /// Returns nil if any selector allows the call, and otherwise the denial at the highest argument position.
    func denial(of command: RedisCommand, _ words: ContiguousArray<ByteString>) -> ACLDenial? {
        var furthest: ACLDenial?
        for selector in selectors {
            guard let denial = selector.denial(of: command, words) else { return nil }
            if denial.position > furthest?.position ?? -1 { furthest = denial }
        }
        return furthest
    }
}

extension [ByteString] {
    var joinedWithSpaces: ByteString { ByteString([UInt8](map(\.bytes).joined(separator: [32]))) }
}

extension Limits {
    static let stateUsersMaximum = 4_096
    /// The maximum size of one user's rules, and of the arguments of one ACL SETUSER.
    static let stateUserRulesBytesMaximum = 16 << 10
}
