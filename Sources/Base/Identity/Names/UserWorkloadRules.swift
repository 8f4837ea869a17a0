// The rules for which Unix users may run which workloads, on a host whose node serves all users.
//
// By default, a user may run workloads in the namespace that has the user's name. Workload names aren't a security boundary
// within one user, but no user can take another's names. The file /etc/mesh/users grants more:
//
//     # USER    WORKLOADS…
//     ann       shop/web shop/cart
//     1001      tools/*
//     *         play/*

import Primitives

package struct UserWorkloadRules: Equatable, Sendable {
    private struct UserRuleLine: Equatable, Sendable {
        /// A user name, a numeric user id, or `*` for all users.
        var user: String
        var patterns: [IdentityPattern]
    }

    private var lines: [UserRuleLine] = []
    /// The names of the host's user accounts, by user id.
    private var accounts: [UInt32: String]

    package init(accounts: [UInt32: String] = [:]) { self.accounts = accounts }

    /// Parses the rules.
    ///
    /// - Parameter text: the contents of /etc/mesh/users.
    package init(parsing text: String, accounts: [UInt32: String]) throws(UserWorkloadRulesError) {
        self.accounts = accounts
        // Accepts any line ending, a byte order mark, and commas or a colon between the words.
        let content = text.hasPrefix("\u{FEFF}") ? text.dropFirst() : text[...]
        for (index, line) in content.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline)
            .enumerated()
        {
            let words = line.prefix { $0 != "#" }.split { $0.isWhitespace || $0 == "," }.map(String.init)
            guard var user = words.first else { continue }
            if user.hasSuffix(":") { user.removeLast() }
            guard words.count > 1, !user.isEmpty else {
                throw UserWorkloadRulesError(line: index + 1, text: String(line))
            }
            var patterns: [IdentityPattern] = []
            for word in words.dropFirst() {
                guard
                    let pattern = try? IdentityPattern(
                        parsing: word.lowercased(), namespace: "default", trustDomain: nil)
                else { throw UserWorkloadRulesError(line: index + 1, text: word) }
                patterns.append(pattern)
            }
            lines.append(UserRuleLine(user: user, patterns: patterns))
        }
    }

    package func permits(_ workload: WorkloadName, userID: UInt32) -> Bool {
        let name = accounts[userID]
        // A user may use the namespace of the same name, except `default`, which is the namespace of workloads that specify none.
        if let name, name == workload.namespace, name != "default" { return true }
        return lines.contains { line in
            (line.user == "*" || line.user == "\(userID)" || line.user == name)
                && line.patterns.contains { $0.matches(workload) }
        }
    }

    /// Returns the message that explains why a user may not run as a workload, and how to fix that.
    package func refusalMessage(of workload: WorkloadName, userID: UInt32) -> String {
        let name = accounts[userID]
        let own = name.map {
            WorkloadName.isDNSLabel($0) && $0 != "default" ? "name it \($0)/\(workload.name), or " : ""
        }
        return
            "user \(name ?? "\(userID)") may not run as \(workload) on this host: \(own ?? "")have root add"
            + " the line `\(name ?? "\(userID)") \(workload)` to \(UserWorkloadRules.path)"
    }

    package static let path = "/etc/mesh/users"
}

package struct UserWorkloadRulesError: Error, Equatable, CustomStringConvertible {
    /// The number of the invalid line, starting from 1.
    package let line: Int
    package let text: String

    package var description: String {
        "\(UserWorkloadRules.path):\(line): invalid line \"\(text.prefix(80))\": expected USER WORKLOADS…, such as"
            + " `ann shop/web tools/*`; the whole file is ignored until this line is fixed"
    }
}

extension Limits {
    package static let userNamesBytesMaximum = 1 << 20
}
