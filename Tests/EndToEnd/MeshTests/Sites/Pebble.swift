// An ACME authority and its name server, on a host of a test's network, which has no way out.

import Foundation
import Testing

@testable import Harness

struct Pebble {
    let host: Host
    /// The keys of a site that gets its certificates here.
    let keys: String
    /// The file with the root of those certificates.
    let root: String

    /// - Parameters:
    ///   - target: the address to which all names lead.
    ///   - lifetime: of its certificates, in seconds.
    init(on host: Host, at address: String, leadingTo target: String, lifetime: Int = 7_776_000) async throws
    {
        self.host = host
        let own = try await host.certificate("pebble", for: "IP:\(address)")
        keys = "authority: \"https://\(address):14000/dir\", trust: \(own)"
        root = host.mesh.work + "/root.pem"
        let settings = """
            {"pebble": {"listenAddress": ":14000", "managementListenAddress": ":15000", "httpPort": 80, "tlsPort": 443,
             "certificate": "/srv/pebble.pem", "privateKey": "/srv/pebble.key", "certificateValidityPeriod": \(lifetime)}}
            """
        let off = ["-defaultIPv6=", "-http01=", "-https01=", "-tlsalpn01="]
        _ = try host.start(["pebble-challtestsrv", "-defaultIPv4=\(target)"] + off, as: "names")
        let variables = ["env", "PEBBLE_VA_NOSLEEP=1", "PEBBLE_WFE_NONCEREJECT=0", "PEBBLE_AUTHZREUSE=0"]
        let file = try host.mesh.write(settings, to: "pebble.json")
        _ = try host.start(
            variables + ["pebble", "-config", file, "-dnsserver", "127.0.0.1:8053"], as: "pebble")
        try await eventually("pebble", within: .seconds(60)) { [root] in
            try await host.curl(["-f", "--cacert", own, "-o", root, "https://\(address):15000/roots/0"])
                .isSuccess
        }
        try await lead("pebble.example.com", to: address)
    }

    /// Copies the certificate of its directory, which `keys` names.
    func giveTrust(to other: Host) async throws {
        try await other.succeed(["cp", host.outside("/srv/pebble.pem"), other.outside("/srv")])
    }

    func lead(_ name: String, to address: String) async throws {
        for path in ["clear-a", "add-a"] {
            let body = #"{"host": "\#(name)", "addresses": ["\#(address)"]}"#
            try await eventually("its name server") {
                try await host.curl(["-f", "-d", body, "http://127.0.0.1:8055/\(path)"]).isSuccess
            }
        }
    }
}

extension Host {
    func curl(_ words: [String]) async throws -> Outcome {
        try await start(["curl", "-sS", "--max-time", "40"] + words, as: "curl").outcome()
    }

    /// Makes `NAME.pem` and `NAME.key` in /srv, and returns the first one's path.
    func certificate(_ name: String, for subject: String, days: Int = 30) async throws -> String {
        let stem = outside("/srv/\(name)")
        try await succeed(
            [
                "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                "-subj", "/CN=\(name)", "-days", "\(days)",
            ]
                + ["-keyout", stem + ".key", "-out", stem + ".pem", "-addext", "subjectAltName=\(subject)"])
        return "/srv/\(name).pem"
    }

    /// The body and the status of a page at one host; curl's complaint where there is none.
    func page(_ url: String, at address: String, trusting root: String, _ options: String...) async throws
        -> String
    {
        let outcome = try await curl(
            ["--connect-to", "::\(address):", "--cacert", root, "-w", " %{http_code}", url] + options)
        return outcome.isSuccess ? outcome.output : outcome.error
    }

    func sites() async throws -> [JSON] {
        try JSON(parsing: try await type("site", "list", "--json"))["sites"].list
    }
}
