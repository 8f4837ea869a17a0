// Which browsers may see the page. Loopback is no login: every user of the host and every open web site can reach it.
//
// Theory of operation
//
//   The printed word holds once. It is exchanged for a secret path and a cookie, and data needs both. A cookie alone would be
//   sent to other users' ports on loopback, too; a path alone stands in the browser's history and on screenshots.

import Glibc
import HostClient
import HostSupport
import Identity
import Primitives

package struct PageAccess {
    /// The first part of all paths but the word's.
    let directory: String
    private let cookie: String
    private let word = SharedBytes()
    private let announce: (_ word: String, _ isFirst: Bool) -> Void

    private static let secretBytes = 16

    /// - Parameter announce: tells the user each word.
    package init(announce: @escaping (_ word: String, _ isFirst: Bool) -> Void) throws(CommandError) {
        directory = try PageAccess.secret()
        cookie = "mesh=" + (try PageAccess.secret())
        self.announce = announce
        let first = try PageAccess.secret()
        guard word.update({ $0 = Array(first.utf8) }) != nil else {
            throw CommandError(
                "cannot save the status page's login token: \(errorText(errno))", fix: "free some memory")
        }
        announce(first, true)
    }

    private static func secret() throws(CommandError) -> String {
        try KeyFiles.random().withUnsafeBytes { Array($0.prefix(secretBytes)) }.hex
    }

    /// Grants access if `text` is the current one-time word, which is then used up.
    func redeem(_ text: String) -> HTTPResponse? {
        guard let next = try? PageAccess.secret() else { return nil }
        let isRight = word.update { word in
            guard isEqualInConstantTime(word, Array(text.utf8)) else { return false }
            word = Array(next.utf8)
            return true
        }
        guard isRight == true else { return nil }
        announce(next, false)
        var response = HTTPResponse.text(.seeOther, "welcome")
        response.headers = [
            "Location: /\(directory)/", "Set-Cookie: \(cookie); Path=/\(directory)/; HttpOnly; SameSite=Lax",
        ]
        return response
    }

    func isDirectory(_ text: String) -> Bool {
        isEqualInConstantTime(Array(directory.utf8), Array(text.utf8))
    }

    /// Whether the request comes from a browser that had a word, and not on behalf of another site.
    func mayReadData(_ request: HTTPRequest) -> Bool {
        let cookies = (request.headers["cookie"] ?? "").split { $0 == ";" || $0 == " " }
        return ["same-origin", "none", nil].contains(request.headers["sec-fetch-site"])
            && cookies.contains { isEqualInConstantTime(Array($0.utf8), Array(cookie.utf8)) }
    }

    /// False for a site that has made its own name lead to loopback. The port is any, since ssh may forward another one.
    static func namesLoopback(_ request: HTTPRequest) -> Bool {
        let host = request.headers["host"]?.lowercased() ?? ""
        return ["127.0.0.1", "localhost", "[::1]"].contains { name in
            host == name || host.hasPrefix(name + ":") && UInt16(host.dropFirst(name.count + 1)) != nil
        }
    }
}
