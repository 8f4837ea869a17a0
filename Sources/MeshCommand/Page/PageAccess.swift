// Which browsers may see the page. Loopback is no login: every user of the host and every open web site can reach it.
//
// Theory of operation
//
//   The printed word holds once. It is exchanged for a secret path and a cookie, and data needs both. A cookie alone would be
//   sent to other users' ports on loopback, too; a path alone stands in the browser's history and on screenshots.
//
//   Connections are processes of their own, so the word that holds now lies in a file in memory, under a lock.

import CLinuxShims
import Glibc
import Primitives
import SidecarProtocol

struct PageAccess {
    /// The first part of all paths but the word's.
    let folder: String
    private let cookie: String
    private let wordFile: Int32
    private let announce: (_ word: String, _ isFirst: Bool) -> Void

    private static let secretBytes = 16

    /// - Parameter announce: tells the user each word.
    init(announce: @escaping (_ word: String, _ isFirst: Bool) -> Void) throws(Complaint) {
        (folder, cookie) = (try PageAccess.secret(), "mesh=" + (try PageAccess.secret()))
        self.announce = announce
        wordFile = mesh_memory_file("word")
        try renewWord(isFirst: true)
    }

    private static func secret() throws(Complaint) -> String {
        try KeyFiles.random().withUnsafeBytes { Array($0.prefix(secretBytes)) }.hex
    }

    private func renewWord(isFirst: Bool) throws(Complaint) {
        let word = try PageAccess.secret()
        guard pwrite(wordFile, word, word.utf8.count, 0) == word.utf8.count else {
            throw Complaint("the page's word can't be kept: \(errorText(errno))", fix: "free some memory")
        }
        announce(word, isFirst)
    }

    /// The way in, where this is the word that holds. It never does again.
    func redeem(_ text: String) -> HTTPResponse? {
        guard lockf(wordFile, F_LOCK, 0) == 0 else { return nil }
        defer { _ = lockf(wordFile, F_ULOCK, 0) }
        var word = [UInt8](repeating: 0, count: PageAccess.secretBytes * 2)
        guard pread(wordFile, &word, word.count, 0) == word.count,
            isEqualInConstantTime(word, Array(text.utf8)), (try? renewWord(isFirst: false)) != nil
        else { return nil }
        var response = HTTPResponse.text(.seeOther, "welcome")
        response.headers = [
            "Location: /\(folder)/", "Set-Cookie: \(cookie); Path=/\(folder)/; HttpOnly; SameSite=Lax",
        ]
        return response
    }

    func isFolder(_ text: String) -> Bool { isEqualInConstantTime(Array(folder.utf8), Array(text.utf8)) }

    /// Whether it comes from a browser that had a word, and not on behalf of another site.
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
