/// The methods of HTTP requests.
package enum RequestMethod {
    /// The HTTP methods that every release of mesh forwards.
    package static let common: Set<String> = [
        "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE", "QUERY", "COPY", "LOCK", "MKCOL",
        "MOVE",
        "PROPFIND", "PROPPATCH", "SEARCH", "UNLOCK", "BIND", "REBIND", "UNBIND", "ACL", "REPORT",
        "MKACTIVITY",
        "CHECKOUT", "MERGE", "M-SEARCH", "NOTIFY", "SUBSCRIBE", "UNSUBSCRIBE", "PURGE", "MKCALENDAR", "LINK",
        "UNLINK",
        "SOURCE",
    ]

    /// Additional methods that a rule can name. Unlisted methods are rejected, because a misspelt method would make a deny rule
    /// useless.
    package static let extensions: Set<String> = [
        "LIST", "SCAN", "BAN", "REFRESH", "VERSION-CONTROL", "CHECKIN", "UNCHECKOUT", "MKWORKSPACE", "UPDATE",
        "LABEL",
        "BASELINE-CONTROL", "ORDERPATCH", "MKREDIRECTREF", "UPDATEREDIRECTREF",
    ]

    package static let bytesMaximum: Int = 32

    /// Returns whether a byte may appear in a method name. Lowercase letters are rejected, because servers disagree on whether
    /// `get` means `GET`.
    package static func isMethodCharacter(_ byte: UInt8) -> Bool {
        (0x41...0x5A).contains(byte) || (0x30...0x39).contains(byte) || byte == UInt8(ascii: "-")
            || byte == UInt8(ascii: "_")
    }

    /// Whether a request may have this method. CONNECT and PRI would start another protocol, which no rule covers.
    package static func isValid(_ method: String) -> Bool {
        (1...bytesMaximum).contains(method.utf8.count) && method.utf8.allSatisfy(isMethodCharacter)
            && method != "CONNECT"
            && method != "PRI"
    }

    /// Returns whether some servers ignore the body of a request with this method, and would read it as the next request.
    package static func mayServersIgnoreBody(_ method: String) -> Bool {
        switch method {
        case "POST", "PUT": false
        case "GET", "HEAD", "DELETE", "OPTIONS", "TRACE": true
        default: !common.contains(method)
        }
    }
}
