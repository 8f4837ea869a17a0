// The domain's account at ACME authorities (RFC 8555, 7.3).
//
// lego 5 registers only keys that it has made itself, and all hosts have to answer challenges for the domain's one key. So mesh
// registers that key, and lego finds the account by it.

import HostSupport
import Identity
import Primitives
import Workloads

struct ACMEAccount {
    /// As PEM.
    let key: String

    /// A new key, with its thumbprint (RFC 7638).
    static func record() throws -> SiteRecord {
        var record = SiteRecord(.account)
        record.key = try SiteTool.newKey()
        record.source = text(
            SHA256.hash(Array(try ACMEAccount(key: record.key).publicKey().description.utf8)))
        return record
    }

    private static func text(_ bytes: some Sequence<UInt8>) -> String {
        String(
            Base64.encode(Array(bytes)).filter { $0 != "=" }.map { $0 == "+" ? "-" : $0 == "/" ? "_" : $0 })
    }

    private func publicKey() throws -> JSON {
        // SEC 1 ends with the two coordinates of the public key.
        guard let point = CertificateFacts.block("EC PRIVATE KEY", in: key)?.suffix(64), point.count == 64
        else {
            throw CommandError("openssl's key can't be read", fix: "OpenSSL 3 is needed")
        }
        return .object([
            "crv": .text("P-256"), "kty": .text("EC"), "x": .text(ACMEAccount.text(point.prefix(32))),
            "y": .text(ACMEAccount.text(point.suffix(32))),
        ])
    }

    /// An authority that knows the key already answers with its account.
    ///
    /// - Parameter roots: the file with the root of the authority's own certificate, if hosts don't know that.
    /// - Returns: the authority's refusal; nil where the account exists now.
    func register(_ email: String, at directory: String, roots: String?, _ scratch: ScratchDirectory) throws
        -> String?
    {
        func curl(_ words: [String]) throws -> String {
            let options: [String] = [
                "--disable", "--silent", "--show-error", "--max-time", "30", "--proto", "=https",
            ]
            let run = try ToolRun.run(["curl"] + options + (roots.map { ["--cacert", $0] } ?? []) + words)
            guard run.hasSucceeded else {
                throw CommandError(
                    "the authority doesn't answer (\(run.errorOutput.prefix(300).filter { $0 != "\n" }))",
                    fix: "check that \(directory) is reached and trusted")
            }
            return String(decoding: run.output, as: UTF8.self)
        }
        let places: JSON = JSON(parsing: Array(try curl(["--url", directory]).utf8)) ?? .null
        guard let address = places["newAccount"].text, let nonces = places["newNonce"].text else {
            return "\(directory) is no ACME directory"
        }
        let payload = JSON.object([
            "termsOfServiceAgreed": .bool(true), "contact": .texts(["mailto:\(email)"]),
        ])
        var answer: JSON = .null
        // An authority may refuse any nonce.
        for _ in 0..<5 {
            let nonce: String = try curl([
                "--head", "--output", "/dev/null", "--write-out", "%header{replay-nonce}", "--url", nonces,
            ])
            let head = JSON.object([
                "alg": .text("ES256"), "jwk": try publicKey(), "nonce": .text(nonce), "url": .text(address),
            ])
            let body: String = try scratch.write(
                try signed(head, payload, scratch).description, to: "request")
            let type = "Content-Type: application/jose+json"
            answer =
                JSON(
                    parsing: Array(
                        try curl(["--header", type, "--data-binary", "@" + body, "--url", address]).utf8))
                ?? .null
            if answer["type"].text != "urn:ietf:params:acme:error:badNonce" { break }
        }
        return answer["status"].text == "valid"
            ? nil : "\(answer["type"].text ?? "") :: \(answer["detail"].text ?? "no account")"
    }

    private func signed(_ head: JSON, _ payload: JSON, _ scratch: ScratchDirectory) throws -> JSON {
        let parts: [String] = [head, payload].map { ACMEAccount.text($0.description.utf8) }
        let words: [String] = [
            "dgst", "-sha256", "-hex", "-sign", try scratch.write(key, to: "signing-key"),
            try scratch.write(parts.joined(separator: "."), to: "signed"),
        ]
        let hex = String(try SiteTool.openSSL(words).split(whereSeparator: \.isWhitespace).last ?? "")
        // JWS has the two numbers of the signature side by side, in 32 bytes each.
        let numbers = CertificateFacts.elements(ArraySlice([UInt8](hex: hex) ?? [])).flatMap {
            CertificateFacts.elements($0.content)
        }
        let signature: [UInt8] = numbers.flatMap {
            ([UInt8](repeating: 0, count: 32) + $0.content).suffix(32)
        }
        return .object([
            "protected": .text(parts[0]), "payload": .text(parts[1]),
            "signature": .text(ACMEAccount.text(signature)),
        ])
    }
}
