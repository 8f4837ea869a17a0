// Detects AAAA queries that accompany an A query for the same name.
//
// A callee has an IPv4 and an IPv6 address, but is one server. A program that got both addresses would treat the callee as two
// servers: it would count failures for each, and might reach an FTP server over an address family that the server doesn't
// support. So a program that asks for both addresses should get only one. The detection works if the resolver sends both queries
// from one socket, with the A query first.

import Identity
import Primitives

package struct DualStackQueryDetector: Sendable {
    private struct RecentQuery: Hashable, Sendable {
        var source: Endpoint
        var name: String
    }

    /// The recent A queries, newest last.
    private var asked: [RecentQuery] = []

    package init() {}

    /// Records a query, and returns whether it is an AAAA query that follows an A query for the same name from the same source.
    package mutating func recordQueryAndCheckIfPairedAAAA(
        kind: NameServiceQuery.Kind, name: String, from source: Endpoint
    ) -> Bool {
        let question = RecentQuery(source: source, name: name)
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
    /// The number of A queries that are remembered, to recognize the AAAA queries that accompany them.
    package static let pairedQuestionsMaximum = 64
}
