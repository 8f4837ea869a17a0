// Authenticates browsers for the status page. Binding to loopback isn't enough, because every local user and every open website
// can reach it.
//
// Theory of operation
//
//   The printed login token is single-use. It is exchanged for a secret path and a cookie, and reading data requires both.
//   A cookie alone would also be sent to other users' loopback ports, and a path alone appears in the browser's
//   history and in screenshots.

import Glibc
import HostClient
import HostSupport
import Identity
import Primitives

package struct StatusPageAuthenticator {
    /// A secret that every URL path of the status page has as its first component. Only the login link omits it.
    let directory: String
    private let cookie: String
    private let word = LockedSharedBuffer()
    private let announce: (_ word: String, _ isFirst: Bool) -> Void

    private static let secretBytes = 16

    /// - Parameter announce: shows each new login token to the user.
    package init(announce: @escaping (_ word: String, _ isFirst: Bool) -> Void) throws(CommandError) {
        directory = try StatusPageAuthenticator.makeRandomHexSecret()
        cookie = "mesh=" + (try StatusPageAuthenticator.makeRandomHexSecret())
        self.announce = announce
        let first = try StatusPageAuthenticator.makeRandomHexSecret()
        guard word.update({ $0 = Array(first.utf8) }) != nil else {
            throw CommandError(
                "cannot save the status page's login token: \(errorText(errno))", fix: "free some memory")
        }
        announce(first, true)
    }

    private static func makeRandomHexSecret() throws(CommandError) -> String {
        try KeyFiles.randomKey().withUnsafeBytes { Array($0.prefix(secretBytes)) }.hex
    }

    /// Returns a response that grants access if `text` is the current one-time login token, and replaces that token. Returns nil
    /// otherwise.
    func redeemLoginToken(_ text: String) -> HTTPResponse? {
        guard let next = try? StatusPageAuthenticator.makeRandomHexSecret() else { return nil }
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

    func matchesSecretPathComponent(_ text: String) -> Bool {
        isEqualInConstantTime(Array(directory.utf8), Array(text.utf8))
    }

    /// Returns whether the request has the session cookie and wasn't made on behalf of another site.
    func hasCookieAndIsSameOrigin(_ request: HTTPRequest) -> Bool {
        let cookies = (request.headers["cookie"] ?? "").split { $0 == ";" || $0 == " " }
        return ["same-origin", "none", nil].contains(request.headers["sec-fetch-site"])
            && cookies.contains { isEqualInConstantTime(Array($0.utf8), Array(cookie.utf8)) }
    }

    /// Returns whether the `Host` header names loopback, to prevent DNS rebinding. Accepts any port, because ssh may forward a
    /// different port.
    static func hasLoopbackHostHeader(_ request: HTTPRequest) -> Bool {
        let host = request.headers["host"]?.lowercased() ?? ""
        return ["127.0.0.1", "localhost", "[::1]"].contains { name in
            host == name || host.hasPrefix(name + ":") && UInt16(host.dropFirst(name.count + 1)) != nil
        }
    }
}
