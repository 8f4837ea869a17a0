// A request in restic's REST protocol. The parser accepts only paths that are valid in a repository.

import Primitives
import Workloads

struct ResticRESTRequest: Equatable {
    static let headBytesMaximum = 8_192
    static let bodyBytesMaximum = 256 << 20
    static let kinds = ["data", "index", "keys", "locks", "snapshots"]

    enum Method: String {
        case get = "GET"
        case head = "HEAD"
        case post = "POST"
        case delete = "DELETE"
    }

    enum Resource: Equatable {
        case repository
        case list(kind: String)
        /// The file's path within the repository.
        case file(String)
    }

    let method: Method
    /// The first component of the URL path, which holds the access token.
    let token: String
    let subject: Resource
    private(set) var bodyBytes = 0
    private(set) var range: ClosedRange<Int>?

    /// - Parameter head: the HTTP request line and headers, up to the empty line.
    init?(parsing head: [UInt8]) {
        let message = HTTPMessageHead(parsing: head)
        guard let request = message.request, let method = Method(rawValue: request.method) else { return nil }
        let parts = request.target.prefix { $0 != "?" }.split(separator: "/").map(String.init)
        guard let token = parts.first,
            let subject = ResticRESTRequest.parseResource(pathComponents: Array(parts[1...]))
        else {
            return nil
        }
        self.method = method
        self.token = token
        self.subject = subject
        if let length = message.fields["content-length"] {
            guard let count = Int(length),
                (0...ResticRESTRequest.bodyBytesMaximum).contains(count)
            else { return nil }
            bodyBytes = count
        }
        if let value = message.fields["range"]?.lowercased().filter({ $0 != " " }), value.hasPrefix("bytes=")
        {
            let ends = value.dropFirst("bytes=".count).split(separator: "-", omittingEmptySubsequences: false)
            guard ends.count == 2, let first = Int(ends[0]),
                let last = ends[1].isEmpty ? .max : Int(ends[1]),
                first <= last
            else { return nil }
            range = first...last
        }
    }

    private static func parseResource(pathComponents parts: [String]) -> Resource? {
        guard let kind = parts.first else { return .repository }
        if parts == ["config"] { return .file(kind) }
        guard kinds.contains(kind) else { return nil }
        if parts.count == 1 { return .list(kind: kind) }
        guard parts.count == 2, ContainerImageName.isDigest("sha256:" + parts[1]) else { return nil }
        return .file(kind == "data" ? "data/\(parts[1].prefix(2))/\(parts[1])" : "\(kind)/\(parts[1])")
    }
}
