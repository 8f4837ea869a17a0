// Formats an alert for its receiver's protocol, as options and input for curl. Does no I/O.

import HostClient
import HostSupport
import Inspection
import Placement
import Primitives

struct AlertCurlRequest {
    private(set) var options: [(name: String, value: String?)] = []
    private(set) var body = ""
    private let title: String
    private let text: String
    private let receiver: AlertReceiver

    /// - Parameter isTest: true for `mesh alerts test`. The request then carries a fixed test text instead of the problem in `message`.
    init(_ message: AlertMessage, isTest: Bool = false, at now: WallTime) {
        receiver = message.receiver
        title = isTest ? "mesh test alert" : Table.sanitized(message.title)
        text = isTest ? "Alerts from \(message.sender) arrive here." : AlertCurlRequest.bodyText(of: message)
        options = [
            ("url", receiver.address), ("proto", "=http,https,smtp,smtps"), ("noproxy", "*"),
            ("globoff", nil),
        ]
        if let user = receiver.options["user"] {
            options.append(("user", "\(user):\(receiver.options["password"] ?? "")"))
        }
        if let token = receiver.options["token"] {
            options.append(("header", "Authorization: Bearer \(token)"))
        }
        let isAlarm = !message.isEnd && !isTest
        switch receiver.form {
        case .mail: composeMail(message, at: now)
        case .ntfy:
            setPostBody(text, contentType: "text/plain; charset=utf-8")
            let headers = [
                "Title: \(title)", "Priority: \(isAlarm ? "high" : "default")",
                "Tags: \(isAlarm ? "warning" : "white_check_mark")",
            ]
            options += headers.map { ("header", $0) }
        case .slack:
            let plain = "*\(title)*\n\(text)".replacing("&", with: "&amp;").replacing("<", with: "&lt;")
                .replacing(">", with: "&gt;")
            setPostBody(.object(["text": .text(plain)]))
        case .discord:
            setPostBody(
                .object([
                    "content": .text("**\(title)**\n\(text)"),
                    "allowed_mentions": .object(["parse": .list([])]),
                ]))
        case .hook:
            setPostBody(
                isTest
                    ? .object(["state": .text("test"), "title": .text(title), "text": .text(text)])
                    : webhookPayload(message))
        }
    }

    /// The options as a curl config file.
    var configuration: String {
        options.map { name, value in
            name
                + (value.map { " = \"\($0.replacing("\\", with: "\\\\").replacing("\"", with: "\\\""))\"" }
                    ?? "") + "\n"
        }.joined()
    }

    private static func bodyText(of message: AlertMessage) -> String {
        let incident = message.incident
        let trouble = message.incident.trouble
        let lines: [String]
        if message.isEnd, let end = incident.end {
            let duration = HumanReadable.duration(seconds: Int(end.seconds - incident.since.seconds))
            lines = ["This problem ended at \(end.shortText), after \(duration)."]
        } else {
            let subject =
                trouble.kind.concernsService ? "\(trouble.name) on \(trouble.host): " : "\(trouble.title): "
            let command =
                switch trouble.kind {
                case .hostLost: "mesh hosts"
                case .unhealthy, .restarting, .failed: "mesh history \(trouble.name)"
                case .disk, .memory: "mesh top"
                case .poolLink, .poolChange: "mesh pool list"
                case .backup, .copy, .setAside, .certificate, .waiting, .takeover, .update, .site,
                    .guestToken, .severalHomes:
                    "mesh check on \(trouble.host)"
                }
            lines = [
                subject + trouble.text, "Since \(incident.since.shortText). See \(command).",
                "Runbook: \(trouble.kind.runbook)",
            ]
        }
        return lines.map(Table.sanitized).joined(separator: "\n")
    }

    private func webhookPayload(_ message: AlertMessage) -> JSON {
        message.incident.trouble.json.addingMembers([
            "id": .text(message.incident.id), "state": .text(message.isEnd ? "resolved" : "firing"),
            "title": .text(title),
            "text": .text(text), "since": .text(message.incident.since.rfc3339),
            "until": message.incident.end.flatMap { message.isEnd ? .text($0.rfc3339) : nil } ?? .null,
            "sender": .text(message.sender),
        ])
    }

    private mutating func setPostBody(_ json: JSON) {
        setPostBody("\(json)", contentType: "application/json")
    }

    private mutating func setPostBody(_ content: String, contentType type: String) {
        body = content
        options += [
            ("data-binary", "@-"), ("header", "Content-Type: \(type)"), ("header", "Expect:"),
            ("user-agent", "mesh"),
        ]
    }

    private mutating func composeMail(_ message: AlertMessage, at now: WallTime) {
        let user = receiver.options["user"]
        let from =
            receiver.options["from"] ?? user.flatMap { $0.contains("@") ? $0 : nil } ?? receiver.recipients[0]
        options +=
            [("mail-from", from), ("upload-file", "-"), ("mail-rcpt-allowfails", nil)]
            + receiver.recipients.map { ("mail-rcpt", $0) }
        // Require TLS when logging in to a remote server, so that the password isn't sent in the clear, unless the `tls` option
        // says otherwise.
        let isLocal = ["localhost", "127.0.0.1", "::1"].contains(receiver.endpoint?.host)
        if let spec = receiver.options["tls"] {
            if spec == "true" { options.append(("ssl-reqd", nil)) }
        } else if !isLocal {
            options.append((user == nil ? "ssl" : "ssl-reqd", nil))
        }
        let thread = "\(message.incident.id)@mesh.invalid"
        let head =
            [
                "From: mesh <\(from)>", "To: \(receiver.recipients.joined(separator: ", "))",
                "Subject: \(title)",
                "Date: \(AlertCurlRequest.rfc5322Date(now))",
                "Message-ID: <\(message.isEnd ? "end." : "")\(thread)>",
                "Auto-Submitted: auto-generated", "MIME-Version: 1.0",
                "Content-Type: text/plain; charset=utf-8",
                "Content-Transfer-Encoding: 8bit",
            ] + (message.isEnd ? ["In-Reply-To: <\(thread)>"] : [])
        body = (head + [""] + text.split(separator: "\n").map(String.init)).map { $0 + "\r\n" }.joined()
    }

    /// Formats a date according to RFC 5322.
    private static func rfc5322Date(_ time: WallTime) -> String {
        let date = WallTime.civilDate(daysSinceEpoch: time.seconds / 86_400)
        let months = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"]
        return
            "\(date.day) \(months[Int(date.month) - 1]) \(date.year) \(time.shortText.dropFirst(11).dropLast()) +0000"
    }
}

extension AlertCondition {
    package var json: JSON {
        .object([
            "kind": .text(kind.rawValue), "name": name.isEmpty ? .null : .text(name), "host": .text(host),
            "title": .text(title), "text": .text(text), "runbook": .text(kind.runbook),
        ])
    }
}
