import HostSupport
import Identity
import Launcher
import Primitives
import SeededInput
import SidecarProtocol
import SystemIO
import Testing
import Workloads

@testable import MeshCommand

@Suite("Files of guest tokens, and the options of --beside")
struct GuestInputTests {
    private func token(_ number: UInt8, isForGuests: Bool = true) throws -> JoinToken {
        let key = SigningKeyPair(seed: SecretBytes(copying: Array(repeating: 1, count: 32)))
        let root = CertificateContents(
            kind: .root, trustDomain: "a", subject: nil, signingKey: key.publicKey,
            notBefore: WallTime(seconds: 0), notAfter: WallTime(seconds: 1), serial: 1)
        return JoinToken(
            addresses: [
                .name("a.example.com", port: 7400), .endpoint(Endpoint(IPAddress(v4: 0x0A00_0001), 7400)),
            ],
            bundle: try TrustBundle(firstOf: "a", roots: [root.signed(by: key)]),
            secret: InvitationSecret(Array(repeating: number, count: 16))!, isForGuests: isForGuests)
    }

    @Test("a file gives the same tokens however it was saved")
    func savedForms() throws {
        let (a, b) = try (token(1), token(2))
        for text in [
            "\(a.text)\n\(b.text)",
            "\u{FEFF}# first\r\n\r\n  \"\(a.text.uppercased())\" # a\r\n\t\(b.text)\r\n",
            "\(a.text.prefix(40))\n\(a.text.dropFirst(40))\n\(b.text)\n\n",
        ] {
            #expect(try GuestTokenFile.parse(Array(text.utf8), "f") == [a, b])
            #expect(
                try GuestTokenFile.parse(text.utf16.flatMap { [UInt8($0 & 255), UInt8($0 >> 8)] }, "f") == [
                    a, b,
                ])
        }
    }

    @Test("an error names its cause, and no part of the token")
    func errors() throws {
        let text = try token(1).text
        for (content, cause) in [
            ("", "no token"), (String(text.dropLast(7)), "incomplete"),
            (try token(1, isForGuests: false).text, "for hosts"),
            ("\nTOKEN=" + text, "f:2"), (text + " " + text, "too long"),
            (text + String(repeating: " ", count: GuestTokenFile.bytesMaximum + 1 - text.count), "at most"),
        ] {
            let error = try #require(throws: CommandError.self) {
                try GuestTokenFile.parse(Array(content.utf8), "f")
            }
            #expect(error.what.contains(cause), "\(error)")
            #expect(!text.split(separator: "-").dropLast().contains { error.what.contains($0) })
        }
    }

    @Test("a damaged file is refused, or gives the token that was saved")
    func mutations() throws {
        let token = try token(1)
        let property: Mutations.Property = (
            "guest-tokens",
            { bytes in
                precondition((try? GuestTokenFile.parse(bytes, "f"))?.allSatisfy { $0 == token } != false)
            }
        )
        try Mutations.check(
            "guest-tokens", of: [property], from: [Array("# a\n\(token.text)\n".utf8)],
            rounds: Mutations.rounds / 30)
    }

    private func configuration(_ options: String) throws(LaunchFailure) -> WorkloadConfiguration {
        let arguments = try LaunchArguments(
            parsing: ["--beside"] + options.split(separator: " ").map(String.init))
        return try arguments.overrides.configuration(over: nil, command: arguments.command, suffix: "abcdef")
    }

    @Test(
        "--beside refuses each setting that it can't enforce",
        arguments: [
            ("--egress public", "egress"), ("--consistency eventual", "consistency"),
            ("--lan discover", "lan"),
            ("--limit memory=1GiB", "limits"), ("--image nginx", "image"), ("--user root", "user"),
            ("--publish-channel a", "publishes"),
            ("--datapath slirp", "datapath"), ("-- sleep 1", "command"), ("--accept a", "--serve"),
            ("--serve any --accept a", "--serve"),
            ("--publish 80:8080", "engine"), ("--call db:5432", "--publish 127.0.0.2:5432:default/db:5432"),
            ("--call db --publish 5432:db:5432", "other machines"),
            ("--serve 80:8080 --call db --publish 127.0.0.2:8080:db:80", "clashes"),
        ])
    func refusals(options: String, cause: String) throws {
        let failure = try #require(throws: LaunchFailure.self) { try configuration("--name web " + options) }
        #expect(failure.description.contains(cause), "\(failure)")
    }

    @Test("the calls of a program beside its sidecar don't count as outside clients")
    func ownCalls() throws {
        let made = try configuration(
            "--name web --serve 8080 --accept a --call db --publish 127.0.0.2:5432:db:5432 --records required"
        )
        #expect(try WorkloadConfiguration(canonical: made.encoded()) == made)
        #expect(PolicyQuestion.entry(made.publish[0], of: made, PolicySubject(made.workload)) == nil)
    }
}
