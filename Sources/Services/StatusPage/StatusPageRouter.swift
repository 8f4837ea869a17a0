// The status page's HTTP routes. They serve the JSON of mesh's own commands, and so reveal no more than those commands.

import HostSupport
import Identity
import Primitives
import SystemIO

package struct StatusPageRouter {
    package let access: StatusPageAuthenticator
    package let directories: MeshDirectories

    package init(access: StatusPageAuthenticator, directories: MeshDirectories) {
        self.access = access
        self.directories = directories
    }

    private static let timeoutSeconds: Int = 20
    private static let guards = [
        "Content-Security-Policy: default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; "
            + "img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
            + "require-trusted-types-for 'script'",
        "Cache-Control: no-store", "Referrer-Policy: no-referrer", "X-Content-Type-Options: nosniff",
        "Cross-Origin-Resource-Policy: same-origin", "Cross-Origin-Opener-Policy: same-origin",
    ]
    private static let refusal = HTTPResponse.text(
        .forbidden, "This link is invalid or was already used. Open the latest link from mesh page.")

    package func respond(to request: HTTPRequest) -> HTTPResponse {
        var response = route(request)
        response.headers += StatusPageRouter.guards
        return response
    }

    private func route(_ request: HTTPRequest) -> HTTPResponse {
        guard StatusPageAuthenticator.hasLoopbackHostHeader(request), let first = request.path.first else {
            return StatusPageRouter.refusal
        }
        guard access.matchesSecretPathComponent(first) else {
            // Don't let a prefetch use up the login token, because a browser prefetches while the URL is typed and may discard
            // the response.
            let isVisit = request.method == "GET" && request.headers["sec-purpose"] == nil
            return (isVisit && request.path.count == 1 ? access.redeemLoginToken(first) : nil)
                ?? StatusPageRouter.refusal
        }
        guard request.isReadOnlyMethod else { return .text(.notAllowed, "the page is read-only; use GET") }
        func staticFileResponse(_ type: String, _ text: String) -> HTTPResponse {
            HTTPResponse(type: "text/\(type); charset=utf-8", body: Array(text.utf8))
        }
        switch Array(request.path.dropFirst()) {
        case []: return staticFileResponse("html", StatusPageAssets.markup)
        case ["page.css"]: return staticFileResponse("css", StatusPageAssets.style)
        case ["page.js"]:
            return staticFileResponse("javascript", StatusPageAssets.dataScript + StatusPageAssets.viewScript)
        case let parts:
            guard access.hasCookieAndIsSameOrigin(request) else { return StatusPageRouter.refusal }
            guard parts.count == 1, let report = StatusPageReport(parts[0], about: request.query["name"])
            else {
                return .text(.notFound, "the page has no such data")
            }
            return response(with: report, named: parts[0])
        }
    }

    private func response(with report: StatusPageReport, named name: String) -> HTTPResponse {
        let body: [UInt8]? = ForkedWork.runInChildProcess(seconds: StatusPageRouter.timeoutSeconds) { _ in
            StatusPageRouter.responseBody(report.commandOutput(directories))
        }
        let late: String =
            "mesh \(name) timed out after \(StatusPageRouter.timeoutSeconds) s; run it on the host"
        return HTTPResponse(
            type: "text/plain; charset=utf-8",
            body: body ?? StatusPageRouter.responseBody(CommandOutput(text: "", warning: late)))
    }

    /// Returns the response body: a JSON line with the host, the time and any warnings, followed by the unchanged report.
    private static func responseBody(_ answer: CommandOutput) -> [UInt8] {
        let facts: JSON = .object([
            "host": .text(WorkloadName.dnsLabel(fromHostName: ownHostName())),
            "now": .number(WallTime.currentSeconds()),
            "errors": .text(answer.warning),
        ])
        return Array("\(facts)\n\(answer.text)".utf8)
    }
}
