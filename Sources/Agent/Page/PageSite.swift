// The page's routes. Its data is the JSON of mesh's own verbs, so it shows what the user's commands would, and no more.

import HostSupport
import Identity

package struct PageSite {
    package let access: PageAccess
    /// The options that name mesh's folders.
    package let place: [String]

    package init(access: PageAccess, place: [String]) {
        self.access = access
        self.place = place
    }

    private static let guards = [
        "Content-Security-Policy: default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; "
            + "img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
            + "require-trusted-types-for 'script'",
        "Cache-Control: no-store", "Referrer-Policy: no-referrer", "X-Content-Type-Options: nosniff",
        "Cross-Origin-Resource-Policy: same-origin", "Cross-Origin-Opener-Policy: same-origin",
    ]
    private static let refusal = HTTPResponse.text(
        .forbidden, "This address is used up, or wrong. Open the last one that mesh page has printed.")

    package func respond(to request: HTTPRequest) -> HTTPResponse {
        var response = route(request)
        response.headers += PageSite.guards
        return response
    }

    private func route(_ request: HTTPRequest) -> HTTPResponse {
        guard PageAccess.namesLoopback(request), let first = request.path.first else {
            return PageSite.refusal
        }
        guard access.isFolder(first) else {
            // A browser fetches ahead while the address is typed, and may throw that away.
            let isVisit = request.method == "GET" && request.headers["sec-purpose"] == nil
            return (isVisit && request.path.count == 1 ? access.redeem(first) : nil) ?? PageSite.refusal
        }
        guard request.isReading else { return .text(.notAllowed, "the page changes nothing; use GET") }
        func file(_ type: String, _ text: String) -> HTTPResponse {
            HTTPResponse(type: "text/\(type); charset=utf-8", body: Array(text.utf8))
        }
        switch Array(request.path.dropFirst()) {
        case []: return file("html", PageFiles.markup)
        case ["page.css"]: return file("css", PageFiles.style)
        case ["page.js"]: return file("javascript", PageFiles.dataScript + PageFiles.viewScript)
        case let parts:
            guard access.mayReadData(request) else { return PageSite.refusal }
            guard parts.count == 1, let words = PageSite.command(parts[0], about: request.query["name"])
            else {
                return .text(.notFound, "the page has no such data")
            }
            return output(of: words)
        }
    }

    /// The only commands that the page runs; nil for any other, and for a name that is no workload's.
    static func command(_ verb: String, about name: String?) -> [String]? {
        guard let name else {
            if verb == "why" || verb == "history" { return [verb, "--last", "100"] }
            return ["ps", "status", "hosts", "edges"].contains(verb) ? [verb] : nil
        }
        let parts = name.split(separator: "/", omittingEmptySubsequences: false).map(String.init)
        guard parts.count == 2, let workload = try? WorkloadName(namespace: parts[0], name: parts[1]) else {
            return nil
        }
        if verb == "logs" { return [verb, "\(workload)", "--tail", "500"] }
        return verb == "history" ? [verb, "\(workload)", "--last", "100"] : nil
    }

    /// A line of JSON about the run, and then its output as it is.
    private func output(of words: [String]) -> HTTPResponse {
        var (output, complaints): ([UInt8], String) = ([], "")
        do throws(Complaint) {
            let run = try ToolRun.mesh(words + ["--json"] + place)
            (output, complaints) = (run.output, run.complaints)
        } catch { complaints = error.description }
        let facts: JSON = .object([
            "host": .text(WorkloadName.hostLabel(ownHostName())), "now": .number(WallClock.now()),
            "errors": .text(complaints),
        ])
        return HTTPResponse(type: "text/plain; charset=utf-8", body: Array("\(facts)\n".utf8) + output)
    }
}
