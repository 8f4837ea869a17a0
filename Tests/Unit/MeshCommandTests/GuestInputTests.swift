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
    private func bundle() throws -> TrustBundle {
        let key = SigningKeyPair(seed: SecretBytes(copying: Array(repeating: 1, count: 32)))
        let root = CertificateContents(
            kind: .root, trustDomain: "a", subject: nil, signingKey: key.publicKey,
            notBefore: WallTime(seconds: 0), notAfter: WallTime(seconds: 1), serial: 1)
        return try TrustBundle(firstOf: "a", roots: [root.signed(by: key)])
    }

    private func token(_ number: UInt8, isForGuests: Bool = true) throws -> JoinToken {
        JoinToken(
            addresses: [
                .name("a.example.com", port: 7400), .endpoint(Endpoint(IPAddress(v4: 0x0A00_0001), 7400)),
            ],
            bundle: try bundle(),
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
            #expect(try GuestTokenFile.parse(Array(text.utf8), "f").map(\.code) == [a, b])
            #expect(
                try GuestTokenFile.parse(text.utf16.flatMap { [UInt8($0 & 255), UInt8($0 >> 8)] }, "f").map(
                    \.code) == [
                        a, b,
                    ])
        }
    }

    @Test("a token has all managers' addresses, and stays in the released form while they fit")
    func addresses() throws {
        let hosts: [KnownHost] = (2...6).map { (number: UInt32) in
            var host = KnownHost(
                name: "h\(number)", issuerKeyID: [],
                endpoints: [0xAC11_0001, 0x0A00_0000 + number].map { Endpoint(IPAddress(v4: $0), 7400) },
                at: WallTime(seconds: 0))
            (host.acceptsGuests, host.isHere) = (number != 6, true)
            return host
        }
        func chosen(managers: Set<String>) -> [JoinToken.Address] {
            GuestToken.addressesForNewToken(own: [.name("own", port: 1)], others: hosts) {
                managers.contains($0.name)
            }
        }
        #expect(chosen(managers: ["h4"]).map(\.description) == ["own:1", "10.0.0.4:7400", "10.0.0.2:7400"])
        let all = chosen(managers: Set(hosts.map(\.name)))
        #expect(all.count == 5)
        let made = try GuestToken(token(1).secret, bundle: bundle(), addresses: all)
        #expect(made.text.hasSuffix("#at=10.0.0.4:7400,10.0.0.5:7400"))
        for text in [made.text, "\u{FEFF} '\(made.text.uppercased())' # prod\r\n"] {
            #expect(try GuestTokenFile.parse(Array(text.utf8), "f").map(\.addresses) == [all])
        }
        #expect(throws: CommandError.self) { try GuestTokenFile.parse(Array((made.text + ",a:b").utf8), "f") }
    }

    @Test("each callee gets the next free loopback address, unless a publish line gives it one")
    func callAddresses() throws {
        let made = try configuration(
            "--name web --serve 8080 --accept a --call db:5432 --call cache:6379 --call api:8080 --call db:5433 "
                + "--publish 127.0.0.3:1:cache:6379")
        #expect(
            made.publish.map(\.spelling) == [
                "127.0.0.3:1:default/cache:6379", "127.0.0.2:5432:default/db:5432",
                "127.0.0.4:8080:default/api:8080",
                "127.0.0.2:5433:default/db:5433",
            ])
        #expect(
            StandaloneSidecarMode.describeCalleeAddresses(of: made).map { $0.contains("0.0.0.0") } == [
                false, false, true, false,
            ])
        var again = made
        StandaloneSidecarMode.assignCalleeAddresses(in: &again)
        #expect(again == made)
        let moved = try configuration("--name web --call db:1 --call cache:2 --publish 127.0.0.9:3:db:1")
        #expect(moved.publish.last?.spelling == "127.0.0.3:2:default/cache:2")
        let first = try configuration("--name web --call db:1")
        try StandaloneSidecarMode.checkReload(
            from: first, to: try configuration("--name web --call db:1 --call cache:1"))
        let shifted = try configuration("--name web --call cache:1 --call db:1")
        #expect(throws: ConfigurationError.self) {
            try StandaloneSidecarMode.checkReload(from: first, to: shifted)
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
                precondition(
                    (try? GuestTokenFile.parse(bytes, "f"))?.allSatisfy { $0.code == token } != false)
            }
        )
        try Mutations.check(
            "guest-tokens", of: [property],
            from: [Array("# a\n\(token.text)#at=10.0.0.4:7400,[fd00::1]:7400\n".utf8)],
            rounds: Mutations.rounds / 30)
    }

    private func configuration(_ options: String) throws(LaunchFailure) -> WorkloadConfiguration {
        let arguments = try LaunchArguments(
            parsing: ["--beside"] + options.split(separator: " ").map(String.init))
        return try arguments.overrides.effectiveConfiguration(
            overriding: nil, command: arguments.command, nameSuffix: "abcdef")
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
            ("--publish 80:8080", "engine"), ("--call db", "--call default/db:PORT"),
            ("--metrics-port 0", "not a port"),
            ("--call db --publish 5432:db:5432", "other machines"),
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
        #expect(
            PolicyQuery.forOutsideClients(
                at: made.publish[0], of: made, ownSubject: PolicySubject(made.workload)) == nil)
    }
}
