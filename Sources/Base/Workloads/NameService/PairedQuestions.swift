// Questions for a name's IPv6 address that come together with one for its IPv4 address.
//
// A callee is one server, by whichever of its two addresses it is called. A program that got both would take it for two: it would
// count failures of each, and meet an FTP server by a family that this one doesn't speak. So a program that asks for both gets
// one. Resolvers ask for both from one socket, IPv4 first.

import Identity
import Primitives

package struct PairedQuestions: Sendable {
    private struct Asked: Hashable, Sendable {
        var source: Endpoint
        var name: String
    }

    /// Questions for IPv4 addresses, the newest last.
    private var asked: [Asked] = []

    package init() {}

    /// Notes a question, and says whether it is the second of two.
    package mutating func isPaired(_ kind: NameQuestion.Kind, _ name: String, from source: Endpoint) -> Bool {
        let question = Asked(source: source, name: name)
        switch kind {
        case .a:
            asked.removeAll { $0 == question }
            if asked.count == Limits.pairedQuestionsMaximum { asked.removeFirst() }
            asked.append(question)
            return false
        case .aaaa:
            guard let index = asked.lastIndex(of: question) else { return false }
            asked.remove(at: index)
            return true
        case .ptr, .other: return false
        }
    }
}

extension Limits {
    /// Questions for IPv4 addresses that are remembered, to know what comes with them.
    package static let pairedQuestionsMaximum = 64
}
