import Placement
import Primitives
import Testing

@testable import Agent
@testable import Deployments
@testable import HostClient
@testable import HostSupport

@Suite("Files of alerts, and their messages")
struct AlertsFileTests {
    private func read(_ text: String) throws(ConfigurationFailure) -> [AlertReceiver] {
        try AlertsFile.compile(Array(text.utf8), file: "a.yaml") {
            $0 == "HOOK" ? "https://ntfy.sh/s3cret" : nil
        }
    }

    private func request(_ entry: String) throws -> AlertCurlRequest {
        let time = WallTime(seconds: 1_800_000_000)
        let incident = AlertIncident(
            origin: "a", number: 1, AlertCondition(.restarting, "shop/web", on: "b", "ended <@all>"),
            since: time)
        let receiver = try #require(try read("mesh: 1\nalerts: [\(entry)]").first)
        return AlertCurlRequest(AlertMessage(incident, isEnd: false, to: receiver, from: "a"), at: time)
    }

    @Test("a receiver's kind is inferred from its key or URL, regardless of a BOM or line endings")
    func forms() throws {
        let text = """
            mesh: 1
            alerts:
              - ${HOOK}
              - hook: https://hooks.slack.com/services/s3cret
              - discord: http://ann:s3cret@[::1]:8080/x
                for: shop/*
              - mail: [a@example.com, b@example.com]
                server: mail.example.com:465
            """
        let receivers = try read(text)
        #expect(
            receivers.map(\.label) == [
                "ntfy at ntfy.sh", "slack at hooks.slack.com", "discord at [::1]:8080",
                "mail to a@example.com, b@example.com",
            ])
        #expect(
            receivers[3].address == "smtps://mail.example.com:465" && receivers[2].endpoint?.host == "::1")
        #expect(
            !receivers[2].shouldBeNotified(of: AlertCondition(.failed, "blog/web", on: "a", ""))
                && receivers[2].shouldBeNotified(of: AlertCondition(.disk, on: "a", "")))
        #expect(try read("\u{FEFF}" + text.replacing("\n", with: " \r\n")) == receivers)
        #expect(try read("mesh: 1\nalerts: none").isEmpty && read("mesh: 1\nalerts: []").isEmpty)
    }

    @Test(
        "a mistake is named, and no secret with it",
        arguments: [
            ("file:///s3cret", "not a valid server URL"), ("ntfy.sh/s3cret", "not a valid server URL"),
            ("'http://a:99999/s3cret'", "not a valid server URL"),
            ("{slak: 'https://a/s3cret'}", "did you mean \"slack\""), ("'${NONE}'", "NONE isn't set"),
            ("{mail: a@b, password: s3cret}", "requires a server"),
            ("{mail: a@b, server: m, password: s3cret}", "user and password"),
            ("{hook: 'https://a', token: \"s3cret\\nurl = x\"}", "several lines"),
            ("{hook: 'https://a', only: lost}", "unknown alert kind"),
            ("'https://a/s3cret', 'https://a/s3cret'", "more than once"),
            (
                (0...Limits.alertReceiversMaximum).map { "'https://a/\($0)'" }.joined(separator: ", "),
                "more than 16"
            ),
        ])
    func mistakes(entry: String, words: String) {
        let failure = #expect(throws: ConfigurationFailure.self) { try read("mesh: 1\nalerts: [\(entry)]") }
        #expect(
            failure?.description.contains(words) == true && failure?.description.contains("s3cret") == false,
            "\(failure?.description ?? "")")
    }

    @Test(
        "a word in for: names a project, or a workload of any project",
        arguments: [
            ("shop", true), ("crash", true), ("'*'", true), ("shop/*", true), ("blog", false),
            ("default/crash", false),
        ])
    func filter(_ name: String, _ isWanted: Bool) throws {
        let receiver = try #require(try read("mesh: 1\nalerts: [{hook: 'https://a', for: [\(name)]}]").first)
        #expect(receiver.shouldBeNotified(of: AlertCondition(.failed, "shop/crash", on: "a", "")) == isWanted)
    }

    @Test("Slack and Discord get their own forms, in which nobody is mentioned")
    func chats() throws {
        let slack = JSON(parsing: Array(try request("{slack: 'https://a'}").body.utf8))?["text"].text
        let start = "*Alert: shop/web is restarting*\nshop/web on b: ended &lt;@all&gt;"
        #expect(slack?.hasPrefix(start) == true)
        let discord = try #require(JSON(parsing: Array(try request("{discord: 'https://a'}").body.utf8)))
        #expect(
            discord["content"].text?.contains("mesh history shop/web") == true
                && discord["allowed_mentions"]["parse"] == .list([]))
    }

    @Test("a message names its page of the runbook")
    func runbook() throws {
        let page = "docs/runbook/service-down.md"
        let hook = try #require(JSON(parsing: Array(try request("{hook: 'https://a'}").body.utf8)))
        #expect(hook["runbook"].text == page && hook["text"].text?.hasSuffix("\nRunbook: " + page) == true)
    }

    @Test("a mail's password needs TLS, and stays one value for curl")
    func mail() throws {
        let request = try request(#"{mail: a@b, server: "m:587", user: ann, password: 'x"\y'}"#)
        #expect(
            request.configuration.contains("ssl-reqd\n")
                && request.configuration.contains(#"user = "ann:x\"\\y""#))
        #expect(request.body.contains("Date: 15 Jan 2027 08:00:00 +0000\r\n"))
    }
}
